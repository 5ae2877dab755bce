# The driver for Rails: a small web service that uses Pactum's helper for Rails. A test sends it steps, which are JSON
# instructions such as "insert a row", and the driver runs them. ../README.md describes the requests and the steps.

require "json"
require "net/http"
require "webrick"
require_relative "../../../examples/gateway/rails/everywhere"

class Note < ActiveRecord::Base
  self.abstract_class = true
end

class OrderNote < Note; end
class StockNote < Note; end

POOLS = ENV.fetch("POOLS").split.map { _1.split(":") }

MODELS = { "orders" => OrderNote, "stock" => StockNote }.each do |name, model|
  _, database, size = POOLS.assoc(name)
  model.establish_connection "postgres://me:secret@127.0.0.1:#{ENV["GATEWAY_PORT"]}/#{database}?pool=#{size}"
  model.table_name = "notes"

  # Only the subclass `Hooked` has commit callbacks. The plain model must have none, because Pactum's helper refuses
  # records with such callbacks in a service that joins its caller's transaction.
  model.const_set(:Hooked, Class.new(model)).class_eval do
    attr_accessor :hooks

    %w[before_commit after_commit after_rollback].each { |kind| public_send(kind) { hooks[kind]&.call } }
  end
end

# Runs the steps of one request.
class Program
  READ_ONLY = { "op" => "sql", "text" => "SET TRANSACTION READ ONLY" }.freeze

  attr_reader :notes

  def initialize
    @notes = []
  end

  def run(steps, all = nil) = steps.each { |step| perform(step, all) }

  private

  def perform(step, all)
    model = MODELS.fetch(step.fetch("db", "stock"))
    steps, text = step.values_at("steps", "text")
    case step["op"]
    when "atomic" then atomic(step) { run(steps, _1) }
    when "transaction" then model.transaction(requires_new: true) { run(steps, all) }
    when "helper" then model.transaction { run(step["readOnly"] ? [READ_ONLY.merge(step.slice("db")), *steps] : steps, all) }
    when "write" then model.create!(n: step["n"])
    when "sql" then model.connection.execute(text)
    when "note" then notes << text
    when "raise" then raise "raised"
    when "try" then attempt(steps, all)
    when "hook" then model::Hooked.create!(hooks: { step.fetch("kind", "after_commit") => -> { run(steps) } })
    when "visit" then Net::HTTP.get(URI(step["url"]))
    when "call" then call(step["url"], steps, all)
    when "outcome" then notes << Everywhere.outcome(text, model)
    when "repeat" then step["n"].times { run(steps, all) }
    # The steps below are not common to all drivers. Only the tests of Rails and Laravel use them.
    when "join" then Everywhere.join(all.context, *MODELS.values) { run(steps, _1) }
    when "context" then @context = all.context
    when "count" then notes << model.count
    when "rollback" then model.connection.rollback_transaction
    when "reconnect" then model.connection.reconnect!
    when "replace" then model.connection.throw_away!
    when "cancel" then raise ActiveRecord::Rollback
    when "jump" then throw :jump
    else raise NotImplementedError, step["op"]
    end
  end

  def atomic(step, &work)
    models = MODELS.values_at(*step.fetch("dbs", MODELS.keys))
    Everywhere.atomic(*models, separate_branches: step["separateBranches"], &work)
  end

  def attempt(steps, all)
    catch(:jump) { run(steps, all) }
  rescue => error
    notes << "caught #{describe(error)}"
  end

  def call(url, steps, all)
    headers = { "content-type" => "application/json", "pactum-context" => @context || all.context }
    response = Net::HTTP.post(URI(url), JSON.generate(steps), headers)
    raise "status #{response.code}" if response.code.to_i >= 400
    all.include(response["pactum-enlisted"])
  end
end

def describe(error) = error && "#{error.class}: #{error.message} #{describe(error.cause)}"

# Runs the block as Rails runs a request: with the query cache on, and with all connections released afterwards.
def as_request
  pools = MODELS.values.map(&:connection_pool).each(&:enable_query_cache!)
  yield
ensure
  pools.each(&:disable_query_cache!).each(&:release_connection)
end

server = WEBrick::HTTPServer.new(BindAddress: "127.0.0.1", Port: ENV.fetch("PORT"), AccessLog: [])

server.mount_proc("/run") do |request, response|
  program = Program.new
  as_request { program.run(JSON.parse(request.body)) }
  response.body = JSON.generate({ notes: program.notes })
rescue => error
  response.body = JSON.generate({ notes: program.notes, error: describe(error), receipt: error.try(:receipt) })
end

server.mount_proc("/join") do |request, response|
  steps = JSON.parse(request.body)
  response["pactum-enlisted"] = as_request do
    Everywhere.join(request["pactum-context"], *MODELS.values) { |all| Program.new.run(steps, all) }
  end
rescue => error
  response.status, response.body = 500, describe(error)
end

trap("TERM") { server.shutdown }
server.start
