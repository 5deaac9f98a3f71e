# A Rails cache that overflows, beside Sidekiq jobs that wait in another database. No write of the
# cache may fail, and no job may be lost. The test kills the leader when this prints "running".

require "active_support"
require "active_support/cache"
require "sidekiq"
require "tempfile"

JOBS = 100
PAGES_PER_JOB = 6

class Note
  include Sidekiq::Worker

  def perform(number)
    File.write(ENV["DONE"], "#{number}\n", mode: "a")
  end
end

Redis.silence_deprecations = true
return if Sidekiq.server?

done, log = Tempfile.new, Tempfile.new
ENV["DONE"], ENV["REDIS_URL"] = done.path, "redis://#{ARGV[0]}/3"
# By default the store turns errors into misses, and waits only a second.
options = { read_timeout: 15, error_handler: ->(exception:, **) { raise exception } }
cache = ActiveSupport::Cache.lookup_store(:redis_cache_store, url: "redis://#{ARGV[1]}/5", **options)

random = Random.new(1)
cache.write("home", "the page that all visitors see")
JOBS.times do |number|
  Note.perform_async(number)
  PAGES_PER_JOB.times do |page|
    raise "a write has failed" unless cache.write("page:#{number}:#{page}", random.bytes(8000))
  end
  raise "the hot page is evicted" unless cache.read("home")
  # The cache holds the pages of 25 jobs. They must outlast the heartbeat that tells of a read.
  sleep 0.04
  next unless number == JOBS / 2
  puts "running"
  $stdout.flush
end
raise "nothing is evicted" if cache.read("page:0:0")

# The worker starts only now, so the first jobs are the oldest keys of the cluster.
command = ["sidekiq", "--require", File.expand_path(__FILE__), "--concurrency", "2"]
worker = spawn("setpriv", "--pdeathsig=TERM", *command, in: File::NULL, out: log.path)
deadline = Time.now + 30
sleep 0.01 until File.readlines(done.path).size >= JOBS || Time.now > deadline
Process.kill("TERM", worker)
Process.wait(worker)
numbers = done.readlines.map(&:to_i).sort
raise "#{JOBS} jobs, done: #{numbers}" if numbers != (0...JOBS).to_a
raise "Sidekiq warns: #{File.read(log.path)}" if File.read(log.path).match?(/evict/i)
