<?php
// Writes, subscribes and works off a queue with Predis, until it is killed. See README.md.

declare(strict_types=1);

// Debian installs the library on PHP's include path.
require_once 'Predis/Autoloader.php';
Predis\Autoloader::register();

function connect(): Predis\Client
{
    if (getenv('REDIS_URL')) {
        return new Predis\Client(getenv('REDIS_URL'));
    }
    $timeouts = getenv('REDIS_TIMEOUTS') ? ['read_write_timeout' => 2] : [];
    $sentinel = fn (string $address) => parse_url("tcp://$address") + $timeouts;
    $parameters = ['password' => getenv('REDIS_PASSWORD')] + $timeouts;
    $options = ['replication' => 'sentinel', 'service' => 'mymaster', 'parameters' => $parameters];
    return new Predis\Client(array_map($sentinel, explode(',', getenv('REDIS_SENTINELS'))), $options);
}

/** After an error it makes a new client, as the next request would: Predis never returns to a Sentinel that has failed. */
function repeat(callable $step, string $event = 'disturbed'): never
{
    for ($redis = connect();; usleep(50_000)) {
        try {
            $step($redis);
        } catch (Predis\PredisException $error) {
            echo "$event {$error->getMessage()}\n";
            $redis = connect();
        }
    }
}

if (pcntl_fork() === 0) {
    repeat(function (Predis\Client $redis): void {
        // Predis subscribes only on a connection to one server.
        $master = getenv('REDIS_URL') ? $redis : $redis->getClientFor('master');
        foreach ($master->pubSubLoop(['subscribe' => 'predis']) as $message) {
            echo $message->kind === 'message' ? "heard $message->payload\n" : '';
        }
    });
}
if (pcntl_fork() === 0) {
    repeat(function (Predis\Client $redis): void {
        while ($job = $redis->blpop('predis', 1)) {
            echo "took $job[1]\n";
        }
    });
}
repeat(function (Predis\Client $redis): void {
    $number = (int) (microtime(true) * 1000);
    $redis->set("predis:$number", 1);
    echo "wrote $number\n";
    // Until its first write, a client prefers replicas.
    connect()->get("predis:$number");
    $redis->publish('predis', $number);
    $redis->rpush('predis', $number);
}, 'error');
