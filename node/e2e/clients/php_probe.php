<?php

// Runs commands with one of PHP's clients; see rig/probes.go. Arguments: the client, and its protocol.

declare(strict_types=1);

function connect(string $library, string $protocol, string $server, int $timeout): Memcached|Memcache
{
    [$host, $port] = explode(':', $server);
    if ($library === 'memcache') {
        ini_set('memcache.protocol', $protocol);
        $client = new Memcache();
        $client->addServer($host, (int) $port, ...($timeout ? [false, 1, $timeout] : []));
        return $client;
    }
    $client = new Memcached();
    $client->setOption(Memcached::OPT_BINARY_PROTOCOL, $protocol === 'binary');
    if ($timeout) {
        $client->setOption(Memcached::OPT_POLL_TIMEOUT, $timeout * 1000);
    }
    $client->addServer($host, (int) $port);
    return $client;
}

function run(Memcached|Memcache $client, string $verb, string $key, string $value = '', string $expiry = '0'): string
{
    if ($verb === 'set') {
        $options = $client instanceof Memcached ? [(int) $expiry] : [0, (int) $expiry];
        return $client->set($key, $value, ...$options) ? 'stored' : 'error false';
    }
    if ($verb === 'flush') {
        return $client->flush() ? 'ok' : 'error false';
    }
    $found = match (true) {
        $verb === 'get' => $client->get($key),
        $client instanceof Memcached => $client->getMulti([$key])[$key] ?? false,
        default => $client->get([$key])[$key] ?? false,
    };
    $answers = [Memcached::RES_SUCCESS, Memcached::RES_NOTFOUND];
    if ($client instanceof Memcached && !in_array($client->getResultCode(), $answers, true)) {
        return 'error ' . $client->getResultMessage();
    }
    return $found === false ? 'miss' : "hit $found";
}

// A get starts the session, and a set saves the one that was started last.
function runSession(string $server, string $verb, string $key, string $value = ''): string
{
    if ($verb === 'get' || session_status() !== PHP_SESSION_ACTIVE || session_id() !== $key) {
        session_abort();
        session_save_path($server);
        session_id($key);
        if (!session_start(['use_cookies' => false, 'cache_limiter' => ''])) {
            return 'error false';
        }
    }
    if ($verb === 'get') {
        return isset($_SESSION['value']) ? "hit {$_SESSION['value']}" : 'miss';
    }
    $_SESSION['value'] = $value;
    session_write_close(); // returns true even if it fails, and warns
    return 'stored';
}

// Warnings and notices count as errors, as in most frameworks.
$warning = null;
set_error_handler(function (int $level, string $message) use (&$warning): bool {
    $warning ??= $level === E_DEPRECATED ? null : $message;
    return true;
});
$library = $argv[1];
$clients = [];
while (($line = fgets(STDIN)) !== false) {
    $words = explode(' ', trim($line));
    [$verb, $key] = $words;
    $warning = null;
    if ($verb === 'open') {
        $clients[$key] = $library === 'session' ? $words[2] : connect($library, $argv[2], $words[2], (int) $words[3]);
        $result = 'ok ' . ($library === 'session' ? ini_get('memcached.sess_prefix') : '') . $key;
    } else {
        $result = $library === 'session' ? runSession($clients[$key], ...$words) : run($clients[$key], ...$words);
    }
    if ($warning !== null && !str_starts_with($result, 'hit')) {
        $result = "error $warning";
    }
    fwrite(STDOUT, strtr($result, "\r\n", '  ') . "\n"); // echo would count as a page's output
}
