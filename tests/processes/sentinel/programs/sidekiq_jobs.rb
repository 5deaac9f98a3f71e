# Sidekiq on redis-rb, in the two modes that `clients.rs` describes.

require "sidekiq"

class Note
  include Sidekiq::Worker

  def perform(number)
    File.write(ENV["DONE"], "#{number}\n", mode: "a")
  end
end

password = ENV["SENTINEL_PASSWORD"].empty? ? nil : ENV["SENTINEL_PASSWORD"]
sentinels = ENV["PORTS"].split.map { |port| { host: "127.0.0.1", port: port.to_i, password: password } }
Redis.silence_deprecations = true
Sidekiq.redis = { url: "redis://:secret@mymaster/6", sentinels: sentinels, role: :master }
return if Sidekiq.server?

exec("sidekiq", "--require", File.expand_path(__FILE__), "--concurrency", "2", "--queue", ARGV[1]) if ARGV[0] == "work"

$stdout.sync = true
$stdin.each_line do |line|
  queue, number = line.split
  Note.set(queue: queue).perform_async(number)
  puts "ok"
rescue Redis::BaseError => error
  warn error.inspect
  puts "failed"
end
