require "active_record"

# All that Rails needs for `pactum gateway`. It takes a model or an abstract class for each database.
class Everywhere
  Error = Class.new(ActiveRecord::ActiveRecordError)

  # Runs the block in a transaction of each database. They commit together, or none does.
  def self.atomic(*models, &work) = new(models, nil).run(&work)

  # The same in a called service. Takes the header pactum-context, and returns the header pactum-enlisted.
  def self.join(context, *models, &work) = new(models, context.to_s).run(&work)

  # The header pactum-context for a request.
  attr_reader :context

  # Accepts the work of a service. Takes the header pactum-enlisted of its response.
  def include(enlisted)
    raise Error, @flaw = "a service has not joined" if enlisted.blank?
    @branches << enlisted
  end

  # Extends each savepoint of a connection to the other databases.
  module Savepoints
    attr_accessor :everywhere

    def transaction(alone: false, **options, &work)
      return super(**options, &work) if alone || !everywhere || !options[:requires_new] || options[:isolation]
      everywhere.savepoint { work.call(current_transaction.try(:user_transaction)) }
    end
  end

  def initialize(models, context)
    @connections = models.map { |model| model.connection.extend(Savepoints) }.uniq
    @root = @connections.first unless context
    @context, @branches, @hooks = context, [], {}
    pools = ActiveRecord::Base.connection_handler.connection_pool_list(ActiveRecord::Base.current_role)
    return if (@connections + pools.filter_map(&:active_connection?)).none?(&:transaction_open?)
    raise Error, "a global transaction cannot start inside another transaction"
  end

  def run
    result = nil
    committed = nest(@connections.take(1)) do
      nest(@connections.drop(1)) do
        transactions = @connections.to_h { |connection| [connection, enlist(connection)] }
        result = without_jumps { yield self }
        transactions.each { |connection, transaction| check(connection, transaction) }
      end or raise ActiveRecord::Rollback
      call(@root, "include", @branches.join(",")) if @root && @branches.any?
    end
    (@root ? result : @branches.join(",")) if committed
  ensure
    @connections.each { |connection| connection.everywhere = nil }
    @hooks.each { |transaction, hooks| committed ? hooks.call : transaction.rollback_records }
  end

  def savepoint
    branches, result, finished = @branches.size, nil, false
    released = nest(@connections) { result, finished = yield, true }
    result
  ensure
    @flaw = "a savepoint has failed in one database" if finished && !released
    @flaw = "a savepoint cannot undo the work of a service" if !released && @branches.size > branches
  end

  private

  # Runs the block in a new transaction or savepoint of each connection. Returns nil after ActiveRecord::Rollback.
  def nest((first, *others), &work)
    return work.call.then { true } unless first
    first.transaction(requires_new: true, alone: true) { nest(others, &work) or raise ActiveRecord::Rollback }
  end

  def enlist(connection)
    connection == @root ? @context = call(connection, "begin") : include(call(connection, "join", @context))
    connection.everywhere = self
    connection.current_transaction.tap do |transaction|
      # The after_commit callbacks wait until all databases have committed.
      held, hooks = @hooks, transaction.method(:commit_records)
      transaction.define_singleton_method(:commit_records) { held[transaction] = hooks }
    end
  end

  def check(connection, transaction)
    raise Error, @flaw if @flaw
    if connection.current_transaction != transaction || transaction.state.finalized?
      raise Error, "a database has left the transaction"
    end
    return if @root
    callbacks = transaction.records.to_a.any? { |record| !record.try(:_commit_callbacks)&.empty? }
    blocks = transaction.instance_variable_get(:@callbacks).present?
    raise Error, "a called service cannot have after-commit hooks" if callbacks || blocks
  end

  # After a jump, some versions of Rails commit and others roll back.
  def without_jumps
    jumped = true
    yield.tap { jumped = false }
  rescue Exception
    jumped = false
    raise
  ensure
    raise Error, "return, break and throw cannot leave a global transaction: use next" if jumped
  end

  # exec_query does not use the query cache.
  def call(connection, function, value = nil)
    connection.exec_query("SELECT pactum.#{function}(#{value && connection.quote(value)})").rows[0][0]
  end
end
