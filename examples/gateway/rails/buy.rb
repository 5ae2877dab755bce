# ruby buy.rb lamp: orders an item and takes it out of stock, or does neither.

require_relative "everywhere"

GATEWAY = "postgres://me:secret@127.0.0.1:#{ENV.fetch("GATEWAY_PORT", 7602)}"

class Order < ActiveRecord::Base
  establish_connection "#{GATEWAY}/orders"
end

class Item < ActiveRecord::Base
  establish_connection "#{GATEWAY}/stock"
end

name = ARGV.fetch(0)
Everywhere.atomic(Order, Item) do
  Order.create!(item: name)
  Item.lock.find(name).decrement!(:pieces)
end
puts "bought a #{name}"
