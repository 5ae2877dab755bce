# See tests/frameworks/README.txt.

require_relative "everywhere"

$stdout.sync = true
HOOKS = []

class Orders < ActiveRecord::Base; end
class Stock < ActiveRecord::Base; end
MODELS = { "orders" => Orders, "stock" => Stock }.each do |name, model|
  model.establish_connection "postgres://me:secret@127.0.0.1:#{ENV.fetch("GATEWAY_PORT")}/#{name}_strict"
  model.table_name = "notes"
  model.const_set(:Hooked, Class.new(model)).after_commit { HOOKS << name }
end

def block(everywhere, top: false)
  puts "ok"
  last = nil
  until (line = ($stdin.gets || exit).strip) == "end"
    raise "raised" if line == "raise"
    raise last if line == "reraise"
    raise ActiveRecord::Rollback if line == "cancel"
    throw :jump if line == "jump"
    begin
      # As around a request: the query cache is on, and the pool checks each connection that it hands out.
      MODELS.each_value { |model| model.connection_pool.tap(&:release_connection).enable_query_cache! } if top
      puts "ok #{catch(:jump) { run(everywhere, *line.split(" ", 3)) }}"
    rescue => last
      puts "error #{last.class} #{last.message.inspect}"
    end
  end
end

def run(everywhere, command, word = nil, rest = nil)
  model = MODELS[word]
  case command
  when "atomic" then Everywhere.atomic(Orders, Stock) { |inner| block(inner) }
  when "accept" then Everywhere.join(word, Orders, Stock) { |inner| block(inner) }
  when "transaction" then model.transaction { block(everywhere) }
  when "savepoint" then model.transaction(requires_new: true) { block(everywhere) }
  when "write", "outside" then model.create!(n: rest)
  when "sql" then model.connection.execute(rest)
  when "rollback" then model.connection.rollback_transaction.then { nil }
  when "hook" then model::Hooked.create!
  when "hooks" then HOOKS.slice!(0..).size
  when "context" then everywhere.context
  when "include" then everywhere.include(word)
  else abort "unknown command #{command}"
  end
end

block(nil, top: true)
