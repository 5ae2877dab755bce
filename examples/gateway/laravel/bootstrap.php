<?php
// Sets up what a Laravel application already has. It loads the libraries from Debian's packages.

require 'Illuminate/Database/autoload.php';
require 'Illuminate/Events/autoload.php';
require __DIR__ . '/Everywhere.php';

$app = Illuminate\Container\Container::getInstance();
$capsule = new Illuminate\Database\Capsule\Manager($app);
$capsule->setEventDispatcher(new Illuminate\Events\Dispatcher($app));
$capsule->setAsGlobal();
$capsule->bootEloquent();
$app->instance('db', $capsule->getDatabaseManager());
$app->instance('db.transactions', new Illuminate\Database\DatabaseTransactionsManager());

$port = getenv('GATEWAY_PORT') ?: 7602;
foreach (['orders', 'stock'] as $name) {
    $capsule->addConnection(['url' => "pgsql://me:secret@127.0.0.1:$port/$name"], $name);
}
