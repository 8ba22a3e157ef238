<?php

// Runs PHP's two extensions. Each writes through the first node and reads through all of them.

declare(strict_types=1);

/** @param list<string> $servers */
function connect(Memcached|Memcache $client, array $servers): Memcached|Memcache
{
    foreach ($servers as $server) {
        [$host, $port] = explode(':', $server);
        if ($client instanceof Memcache) {
            // A persistent connection would serve both protocols. The default timeout is 1 s.
            $client->addServer($host, (int) $port, false, 1, 10);
        } else {
            $client->addServer($host, (int) $port);
        }
    }
    return $client;
}

function check(string $name, Memcached|Memcache $writer, Memcached|Memcache $reader): void
{
    $values = ["$name-array" => ['a' => 1], "$name-bytes" => "\0\r\nEND\r\n", "$name-large" => random_bytes(100000)];
    foreach ($values as $key => $value) {
        assert($writer->set($key, $value));
    }
    $keys = [...array_keys($values), 'missing'];
    assert(($reader instanceof Memcached ? $reader->getMulti($keys) : $reader->get($keys)) == $values);
    assert($writer->add($name, '1') && !$reader->add($name, '2') && $reader->replace($name, '41'));
    assert($writer->increment($name, 2) === 43 && $reader->decrement($name) === 42);
    if ($reader instanceof Memcached) {
        $token = $reader->get($name, null, Memcached::GET_EXTENDED)['cas'];
        assert($reader->cas($token, $name, 'new') && !$writer->cas($token, $name, 'lost'));
        assert($writer->touch($name, 100) && $writer->get($name) === 'new');
    }
    assert($writer->delete($name) && $reader->get($name) === false);
    echo "ok $name\n";
}

ini_get('zend.assertions') === '1' || throw new Error('run with -d zend.assertions=1');
$all = array_slice($argv, 1);
$first = [$all[0]];
foreach (['ascii', 'binary'] as $protocol) {
    $clients = [new Memcached(), new Memcached()];
    foreach ($clients as $client) {
        $client->setOption(Memcached::OPT_BINARY_PROTOCOL, $protocol === 'binary');
    }
    check("php-memcached-$protocol", connect($clients[0], $first), connect($clients[1], $all));
    ini_set('memcache.protocol', $protocol);
    check("php-memcache-$protocol", connect(new Memcache(), $first), connect(new Memcache(), $all));
}
