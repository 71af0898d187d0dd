<?php
// Predis against a fleet whose master is killed while it writes. Ports of the sentinels as arguments.
//
// Prints `writing PORT` when the first write is acknowledged and `switched PORT N` when N was written
// at another master. Predis asks the sentinels again by itself after each lost connection.
declare(strict_types=1);
require '/usr/share/php/Predis/autoload.php';

const PATIENCE_S = 60;

$client = new Predis\Client(array_map(fn ($port) => "tcp://127.0.0.1:$port?timeout=1", array_slice($argv, 1)), [
    'replication' => 'sentinel',
    'service' => 'mymaster',
    'parameters' => ['timeout' => 1.0, 'read_write_timeout' => 1.0],
]);
$connection = $client->getConnection();
$connection->setRetryWait(20);
$seconds = fn () => hrtime(true) / 1e9;
$deadline = $seconds() + PATIENCE_S;
$first = null;
$last = 'nothing failed yet';
for ($n = 1; $seconds() < $deadline; $n++) {
    try {
        $client->set('client:key', (string) $n);
        $port = (int) $connection->getCurrent()->getParameters()->port;
        if ($first === null) {
            $first = $port;
            echo "writing $port\n";
        } elseif ($port !== $first) {
            echo "switched $port $n\n";
            exit(0);
        }
    } catch (Predis\PredisException $error) {
        $last = get_class($error) . ': ' . $error->getMessage();
    }
    usleep(20000);
}
fwrite(STDERR, "not through the failover; last: $last\n");
exit(1);
