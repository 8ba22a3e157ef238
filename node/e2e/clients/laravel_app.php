<?php

// A Laravel application with the manual's service provider, whose file is named by $RECIPE.

declare(strict_types=1);

use Illuminate\Foundation\Application;
use Illuminate\Http\Request;
use Illuminate\Http\Response;

error_reporting(E_ALL & ~E_DEPRECATED);
require 'Illuminate/autoload.php';
require getenv('RECIPE');

/** @param array<string, mixed> $store additions to the store's entry in config/cache.php */
function application(string $server, array $store = []): Application
{
    [$host, $port] = explode(':', $server);
    $store += ['driver' => 'memcached', 'servers' => [['host' => $host, 'port' => (int) $port, 'weight' => 100]]];
    $app = new Application();
    $app->instance('config', new Illuminate\Config\Repository([
        'cache' => ['default' => 'memcached', 'prefix' => 'laravel', 'stores' => ['memcached' => $store]],
        'session' => [
            'driver' => 'memcached', 'lifetime' => 120, 'expire_on_close' => false, 'lottery' => [2, 100],
            'cookie' => 'session', 'path' => '/', 'domain' => null,
        ],
    ]));
    $app->register(Illuminate\Cache\CacheServiceProvider::class);
    $app->register(Illuminate\Session\SessionServiceProvider::class);
    $app->register(App\Providers\KaiServiceProvider::class);
    $app->boot();
    return $app;
}

// Serves a page that counts a session's visits.
function visit(Application $app, Request $request): Response
{
    $page = fn (Request $request): Response => new Response((string) $request->session()->increment('visits'));
    return $app->make(Illuminate\Session\Middleware\StartSession::class)->handle($request, $page);
}
