<?php

// Runs PHP's memcached extension on a Unix socket. For each line of input, it checks its last value and stores that
// line, under a key and in a session.

declare(strict_types=1);

ini_get('zend.assertions') === '1' || throw new Error('run with -d zend.assertions=1');
ini_set('session.save_handler', 'memcached');
ini_set('session.save_path', $argv[1]);
ini_set('session.use_cookies', '0');
ini_set('session.cache_limiter', '');
session_id('socket');

$client = new Memcached();
$client->setOption(Memcached::OPT_RETRY_TIMEOUT, 0);
$client->addServer($argv[1], 0);
for ($last = false; ($line = fgets(STDIN)) !== false; $last = $line) {
    $found = $client->get('php');
    if (!in_array($client->getResultCode(), [Memcached::RES_SUCCESS, Memcached::RES_NOTFOUND], true)) {
        $found = $client->get('php'); // the node has restarted
    }
    assert($found === $last && $client->set('php', $line), $client->getResultMessage());
    assert(session_start() && ($_SESSION['last'] ?? false) === $last);
    $_SESSION['last'] = $line;
    assert(session_write_close());
    fwrite(STDOUT, "ok\n");
}
