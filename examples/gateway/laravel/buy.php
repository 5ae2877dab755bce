<?php
// php buy.php lamp: orders an item and takes it out of stock, or does neither.

use Illuminate\Database\Eloquent\Model;

require __DIR__ . '/bootstrap.php';

class Order extends Model
{
    public $timestamps = false;
    protected $connection = 'orders';
    protected $fillable = ['item'];
}

class Item extends Model
{
    public $timestamps = false;
    protected $connection = 'stock';
    protected $primaryKey = 'name';
    protected $keyType = 'string';
}

$name = $argv[1];
Everywhere::atomic(['orders', 'stock'], function () use ($name) {
    Order::create(['item' => $name]);
    Item::lockForUpdate()->findOrFail($name)->decrement('pieces');
});
echo "bought a $name\n";
