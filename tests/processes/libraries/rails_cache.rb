# The cache store of Rails: what is stored through one node is read and counted through the other.
# The rounds are those of rounds.py.

require "active_support"
require "active_support/cache"

LAST_ROUNDS = 5

# By default the store turns errors into misses, and waits only a second.
options = { expires_in: 3600, read_timeout: 15, error_handler: ->(exception:, **) { raise exception } }
first, second = ARGV.map do |node|
  ActiveSupport::Cache.lookup_store(:redis_cache_store, url: "redis://#{node}/5", **options)
end

number, left = 0, LAST_ROUNDS
while left > 0
  first.fetch("page:#{number}") { { number: number } }
  raise "page #{number} is missing" if second.read("page:#{number}") != { number: number }
  raise "visit #{number} is miscounted" if second.increment("visits") != number + 1
  if number == 0
    puts "running"
    $stdout.flush
    $stdin.sysread(1)
  end
  number += 1
  left -= 1 if IO.select([$stdin], nil, nil, 0.005)
end
