<?php

// Runs PHP's memcached extension with SASL. The argument is a node.

declare(strict_types=1);

function connect(string $server, string $password): Memcached
{
    [$host, $port] = explode(':', $server);
    $client = new Memcached();
    $client->setOption(Memcached::OPT_BINARY_PROTOCOL, true);
    $client->setSaslAuthData('app', $password);
    $client->addServer($host, (int) $port);
    return $client;
}

ini_get('zend.assertions') === '1' || throw new Error('run with -d zend.assertions=1');
$client = connect($argv[1], 'right');
assert($client->set('app:php', 'value') && $client->get('app:php') === 'value');
assert(!$client->set('other', 'forbidden') && !connect($argv[1], 'wrong')->set('app:wrong', 'forbidden'));
echo "ok php-memcached sasl\n";
