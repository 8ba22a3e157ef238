<?php

// Serves pages with PHP's memcached extension; see ../worker_test.go. The argument is the habit.

declare(strict_types=1);

function connect(string $habit, string $host, int $port): Memcached
{
    $client = new Memcached($habit === 'persistent' ? "$host:$port" : null);
    if ($client->isPristine()) {
        $client->setOptions(match ($habit) {
            'page', 'persistent', 'session', 'fill' => [],
            'buffered' => [Memcached::OPT_BUFFER_WRITES => true],
            'crowd' => [
                Memcached::OPT_BINARY_PROTOCOL => true,
                Memcached::OPT_CONNECT_TIMEOUT => 500,
                Memcached::OPT_POLL_TIMEOUT => 500,
            ],
        });
        $client->addServer($host, $port);
    }
    return $client;
}

function read(Memcached $client, string $key): bool
{
    return $client->get($key) !== false || $client->getResultCode() === Memcached::RES_NOTFOUND;
}

/**
 * Returns the keys that the page believes it has stored.
 *
 * @param list<string> $keys
 * @return list<string>
 */
function serve(Memcached $client, int $reads, array $keys): array
{
    for ($i = 0; $i < $reads; $i++) {
        if (!read($client, "shared-$i")) {
            return [];
        }
    }
    $store = fn (string $key): bool => $client->set($key, $key) || $client->getResultCode() === Memcached::RES_BUFFERED;
    return array_values(array_filter($keys, $store));
}

/**
 * Adds a key to its home as Laravel updates a session: it takes any failed read for a miss, and stores after its work.
 *
 * @return list<string>
 */
function visit(Memcached $client, string $key): array
{
    [$worker, , $place] = explode('-', $key);
    $session = $client->get("$worker-$place");
    usleep(300_000);
    return $client->set("$worker-$place", "$session $key") ? [$key] : [];
}

/**
 * Computes and stores a value that it could not get, for whatever reason.
 *
 * @return list<string>
 */
function fill(Memcached $client, string $key): array
{
    $cached = $client->get($key);
    usleep(300_000);
    return $cached !== false || $client->set($key, $key) ? [$key] : [];
}

$habit = $argv[1];
echo "ready\n";
while (($line = fgets(STDIN)) !== false) {
    $words = explode(' ', trim($line));
    $client = connect($habit, $words[0], (int) $words[1]);
    $stored = match ($habit) {
        'session' => visit($client, $words[2]),
        'fill' => fill($client, $words[2]),
        // A read would wait out a stall, so that the buffered writes behind it would never meet one.
        'buffered' => serve($client, 0, array_slice($words, 2)),
        default => serve($client, 3, array_slice($words, 2)),
    };
    unset($client); // ends the page
    echo implode(' ', $stored), "\n";
}
