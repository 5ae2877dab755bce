require "active_record"
require "active_record/connection_adapters/postgresql_adapter"

# All that Rails needs for `pactum gateway`. It takes a model or an abstract class for each database.
class Everywhere
  Error = Class.new(ActiveRecord::ActiveRecordError)

  # The transaction may have committed, so do not run it again. Pass the receipt to Everywhere.outcome later.
  class OutcomeUnknown < Error
    attr_reader :receipt

    def initialize(receipt)
      @receipt = receipt
      super("the transaction may have committed: ask Everywhere.outcome with the receipt #{receipt}")
    end
  end

  # Runs the block in a transaction of each database. They commit together, or none does.
  # With separate_branches, it may call a service several times, although those calls do not see each other's changes.
  def self.atomic(*models, separate_branches: false, &work) = new(models, nil, separate_branches).run(&work)

  # The same in a called service. Takes the header pactum-context, and returns the header pactum-enlisted.
  def self.join(context, *models, &work) = new(models, context.to_s).run(&work)

  # Asks the gateway of this model once. Returns "committed", "aborted" or another answer of pactum.outcome.
  def self.outcome(receipt, model = ActiveRecord::Base)
    model.connection_pool.with_connection do |connection|
      connection.verify! unless connection.transaction_open?
      connection.pactum("outcome", receipt)
    end
  end

  # Returns the header pactum-context for a request.
  def context
    @context_shared = true
    @context
  end

  # Accepts the work of a service. Takes the header pactum-enlisted of its response.
  def include(enlisted)
    raise Error, @flaw = "a service has not joined" if enlisted.blank?
    @branches << enlisted
  end

  # Applications need nothing below this line.

  ASK_SECONDS = 10
  LOST_ANSWER_CLASSES = %w[08 57 HY].freeze
  # Rails' names for its own statements, which touch no rows of the application.
  HOUSEKEEPING = %w[TRANSACTION SCHEMA].freeze
  # The open block of each owner.
  BLOCKS = Concurrent::Map.new

  # The thread or fiber to which Rails lends connections.
  def self.owner
    isolated = defined?(ActiveSupport::IsolatedExecutionState) && ActiveSupport::IsolatedExecutionState
    isolated && isolated.isolation_level == :fiber ? Fiber.current : Thread.current
  end

  # Reports to the open block. All connections have this module, because Rails may replace one in the middle of a block.
  module Adapter
    def transaction(alone: false, **options, &work)
      return super(**options, &work) if alone || !everywhere || options[:isolation]
      inner = proc { work.call(current_transaction.try(:user_transaction)) }
      return everywhere.helper(self, &inner) if everywhere.begins_helper?(self)
      options[:requires_new] ? everywhere.savepoint(&inner) : super(**options, &work)
    end

    def commit_db_transaction
      everywhere ? everywhere.commit(self) { super } : super
    end

    # A cached result would skip the wait, and show the rows from before it.
    def select_all(...)
      clear_query_cache if everywhere&.behind?(self)
      super
    end

    # exec_query does not use the query cache.
    def pactum(function, value = nil)
      exec_query("SELECT pactum.#{function}(#{value && quote(value)})", "TRANSACTION").rows[0][0]
    end

    # Tells the gateway to which helper's transaction the next statements belong. The comment must come first.
    def announce_helper(name)
      clear_query_cache
      return unless driver_transaction_status == PG::PQTRANS_INTRANS
      (@raw_connection || @connection).async_exec("/*pactum_helper=#{name}*/")
    end

    # Calling raw_connection instead would turn off lazy transactions and automatic reconnects.
    def driver_transaction_status
      driver = @raw_connection || @connection
      driver.transaction_status if driver && !driver.finished?
    end

    private

    def everywhere
      block = BLOCKS[Everywhere.owner]
      block if block&.covers?(pool)
    end

    # Every statement passes through here. Rails 8.2 gives an object instead of the text and the name.
    def log(*arguments, **)
      everywhere&.before_statement(self, arguments[1] || arguments[0].try(:name))
      super
    end

    ActiveRecord::ConnectionAdapters::PostgreSQLAdapter.prepend(self)
  end

  def initialize(models, context, separate_branches = false)
    @models, @connections = models, models.map(&:connection).uniq
    @pools = @connections.map(&:pool)
    @root = @connections.first unless context
    @context, @context_shared = context, !context.nil?
    @begin_call = separate_branches ? "begin_separate" : "begin"
    @branches, @behind, @hooks, @helping, @helpers = [], [], [], [], 0
    @outcome = "aborted"

    pools = ActiveRecord::Base.connection_handler.connection_pool_list(ActiveRecord::Base.current_role)
    in_transaction = (@connections + pools.filter_map(&:active_connection?)).any?(&:transaction_open?)
    return unless in_transaction || BLOCKS.key?(Everywhere.owner)
    raise Error, "a global transaction cannot start inside another transaction"
  end

  def run
    result = nil
    return unless in_branches { result = without_jumps { yield self } }

    recover if @lost_answer
    @outcome = "committed"
    @root ? result : @branches.join(",")
  ensure
    @connections.each(&:clear_query_cache)
    @hooks.each { |hooks| hooks[@outcome]&.call }
  end

  def covers?(pool) = @pools.include?(pool)

  # Once the application has the context, it may call a service between any two statements without telling us.
  def behind?(connection) = @context_shared || @behind.include?(connection)

  def before_statement(connection, name)
    # This also sees the BEGIN that would make a connection look intact again.
    @flaw ||= "a database has left the transaction" unless in_branch?(connection)
    return if HOUSEKEEPING.include?(name)
    raise Error, @flaw if @flaw

    catch_up(connection) if behind?(connection)
    @behind |= @connections - [connection]
  end

  def commit(connection, &statement)
    raise Error, @flaw if @flaw
    connection == @root ? commit_root(&statement) : yield
  end

  # In a called service, a transaction that would stand alone without Pactum keeps its own rollback and local settings.
  def begins_helper?(connection) = !@root && !@helping.include?(connection)

  def helper(connection, &work)
    @helping << connection
    connection.announce_helper("t#{@helpers += 1}")
    savepoint(&work)
  ensure
    @helping.delete(connection)
    connection.announce_helper("")
  end

  def savepoint
    branches, result, finished = @branches.size, nil, false
    released = nest(@connections) { result, finished = yield, true }
    result
  ensure
    @flaw ||= "a savepoint has failed in one database" if finished && !released
    @flaw = "a savepoint cannot undo the work of a service" if !released && @branches.size > branches
  end

  private

  # Runs the block in a branch of each database, and commits the first one last. Returns nil as `nest` does.
  def in_branches
    nest(@connections.take(1)) do
      nest(@connections.drop(1)) do
        transactions = @connections.to_h { |connection| [connection, enlist(connection)] }
        BLOCKS[Everywhere.owner] = self
        yield
        transactions.each { |connection, transaction| check(connection, transaction) }
      end or raise ActiveRecord::Rollback
      @receipt = @root && @branches.any? ? @root.pactum("include", @branches.join(",")) : @context
    end
  ensure
    BLOCKS.delete(Everywhere.owner)
  end

  # Runs the block in a new transaction or savepoint of each connection. Returns nil after ActiveRecord::Rollback.
  def nest((first, *others), &work)
    return work.call.then { true } unless first
    first.transaction(requires_new: true, alone: true) { nest(others, &work) or raise ActiveRecord::Rollback }
  end

  def enlist(connection)
    connection == @root ? @context = connection.pactum(@begin_call) : include(connection.pactum("join", @context))
    connection.current_transaction.tap { |transaction| hold_hooks(transaction) }
  end

  # The callbacks after_commit and after_rollback wait for the outcome of the whole transaction.
  def hold_hooks(transaction)
    hooks = { "committed" => transaction.method(:commit_records), "aborted" => transaction.method(:rollback_records) }
    hooks.each_value { |hook| transaction.define_singleton_method(hook.name) {} }
    @hooks.unshift(hooks)
  end

  def in_branch?(connection)
    @connections.include?(connection) &&
      [PG::PQTRANS_INTRANS, PG::PQTRANS_INERROR, PG::PQTRANS_ACTIVE].include?(connection.driver_transaction_status)
  end

  # Waits for the commits that the block may have seen elsewhere, so that a lock in one database guards all of them.
  def catch_up(connection)
    # A failed transaction reads no rows, and a ROLLBACK TO must get through.
    return if connection.driver_transaction_status == PG::PQTRANS_INERROR

    answer = connection.pactum("catch_up", "#{@context}?")
    raise Error, @flaw = "a database could not catch up: #{answer}" unless answer == "ok"
    connection.clear_query_cache
    @behind.delete(connection)
  end

  # Hides a lost answer from Rails, which would take it for a rollback.
  def commit_root
    @outcome = "unknown"
    yield
  rescue => error
    state = sqlstate(error)
    return @lost_answer = error if state.nil? || state.start_with?(*LOST_ANSWER_CLASSES)
    @outcome = "aborted"
    raise
  end

  def sqlstate(error) = error.cause.try(:result)&.error_field(PG::PG_DIAG_SQLSTATE)

  # Returns only if the transaction has committed.
  def recover
    @outcome = await_outcome
    raise OutcomeUnknown.new(@receipt), cause: @lost_answer unless %w[committed aborted].include?(@outcome)

    # The callbacks need the other connections, which may be lost too.
    @connections.each { |connection| unless_unreachable { connection.verify! } }
    return if @outcome == "committed"
    raise ActiveRecord::SerializationFailure, "the transaction has aborted, and can run again", cause: @lost_answer
  end

  def await_outcome
    # After 08007, the gateway has waited already.
    deadline = now + (sqlstate(@lost_answer) == "08007" ? 0 : ASK_SECONDS)
    loop do
      @models.each do |model|
        answer = unless_unreachable { Everywhere.outcome(@receipt, model) }
        return answer unless [nil, "pending", "unknown"].include?(answer)
      end
      return "unknown" if now >= deadline
      sleep 0.2
    end
  end

  def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

  def unless_unreachable
    yield
  rescue ActiveRecord::ActiveRecordError, PG::Error
    nil
  end

  def check(connection, transaction)
    raise Error, @flaw if @flaw
    if !in_branch?(connection) || connection.current_transaction != transaction || transaction.state.finalized?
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
end
