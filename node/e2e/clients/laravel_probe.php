<?php

// Runs commands with Laravel's cache; see rig/probes.go. The argument is the protocol. An incr is a visit in the
// session of that name. As in a worker, each command has a new application and a persistent connection.

declare(strict_types=1);

use Illuminate\Foundation\Application;
use Illuminate\Http\Request;

require __DIR__ . '/laravel_app.php';

// Only exceptions count as errors, because Laravel's sessions and its rate limiter ignore a result of false.
function run(Application $app, string $verb, string $key, string $value = '', string $expiry = '7200'): string
{
    $cache = $app['cache']->store();
    $result = match ($verb) {
        'open' => $cache->getPrefix() . $key,
        'get' => $cache->get($key),
        'multi' => $cache->many([$key])[$key],
        'set' => $cache->put($key, $value, (int) $expiry),
        'flush' => $cache->clear(),
        'incr' => visit($app, Request::create('/', cookies: ['session' => sha1($key)]))->getContent(),
    };
    return match ($verb) {
        'open', 'flush' => "ok $result",
        'set' => 'stored',
        default => $result === null ? 'miss' : "hit $result",
    };
}

$clients = [];
while (($line = fgets(STDIN)) !== false) {
    $words = explode(' ', trim($line));
    [$verb, $key] = $words;
    if ($verb === 'open') {
        $clients[$key] = [$words[2], ['persistent_id' => uniqid(), 'options' => [
            Memcached::OPT_POLL_TIMEOUT => 1000 * (int) $words[3],
        ] + ($argv[1] === 'binary' ? [Memcached::OPT_BINARY_PROTOCOL => true] : [])]];
    }
    try {
        echo run(application(...$clients[$key]), ...$words), "\n";
    } catch (RuntimeException $e) {
        echo 'error ', strtr($e->getMessage(), "\r\n", '  '), "\n";
    }
    $clients[$key][1]['options'] = []; // they persist, and setting the protocol again would close the connection
}
