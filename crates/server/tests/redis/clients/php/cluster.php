<?php
// Writes through the cluster client of phpredis or Predis, until its input ends. See README.md.

declare(strict_types=1);

require_once 'Predis/Autoloader.php';
Predis\Autoloader::register();

['host' => $host, 'port' => $port, 'pass' => $password] = parse_url(getenv('REDIS_URL'));
if ($argv[1] === 'phpredis') {
    $redis = new RedisCluster(null, ["$host:$port"], 0, 0, false, $password);
} else {
    // Predis learns of other nodes only from a redirect, and InsiDB sends none.
    $nodes = array_map(fn (string $address) => "tcp://$address", explode(',', getenv('REDIS_NODES')));
    $redis = new Predis\Client($nodes, ['cluster' => 'redis', 'parameters' => ['password' => $password]]);
}

$acknowledged = [];
stream_set_blocking(STDIN, false);
for ($number = 0; fread(STDIN, 1) === '' && !feof(STDIN); $number++) {
    try {
        if ($redis->set("php:$number", 'v')) {
            $acknowledged[] = $number;
            echo "done\n";
        }
    } catch (RedisClusterException | RedisException | Predis\PredisException $error) {
        fwrite(STDERR, "$argv[1] {$error->getMessage()}\n");
    }
    usleep(20_000);
}
exit(count(array_filter($acknowledged, fn (int $number) => $redis->get("php:$number") !== 'v')) > 0 ? 1 : 0);
