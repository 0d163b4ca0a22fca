<?php
// Uses one library with its default settings, round after round, until its standard input ends. See README.md.

declare(strict_types=1);

use Illuminate\Container\Container;
use Illuminate\Queue\RedisQueue;
use Illuminate\Redis\RedisManager;
use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Cache\Adapter\RedisTagAwareAdapter;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore;

// Debian installs the libraries on PHP's include path.
foreach (['Symfony/Component/Cache', 'Symfony/Component/Lock', 'Illuminate/Redis', 'Illuminate/Queue'] as $library) {
    require_once "$library/autoload.php";
}

/** Ends the program at a result that no failover explains. */
function expect(bool $condition, string $what): void
{
    if (!$condition) {
        fwrite(STDERR, "wrong: $what\n");
        exit(1);
    }
}

/** Ends the round at a failure that a library reports only by its return value. */
function succeed(bool $hasSucceeded, string $what): void
{
    if (!$hasSucceeded) {
        throw new RuntimeException("$what has failed");
    }
}

function symfony(string $url, string $name): void
{
    $redis = RedisAdapter::createConnection($url);
    $locks = new LockFactory(new RedisStore($redis));
    [$first, $second] = [$locks->createLock($name), $locks->createLock($name)];
    succeed($first->acquire(), 'the first lock');
    expect(!$second->acquire(), 'a lock has two holders');
    $first->release();
    succeed($second->acquire(), 'the second lock');

    $cache = new RedisTagAwareAdapter($redis, $name);
    succeed($cache->save($cache->getItem('page')->set('old')->tag('news')), 'a save');
    succeed($cache->getItem('page')->get() === 'old', 'a read');
    succeed($cache->invalidateTags(['news']), 'an invalidation');
    succeed(!$cache->getItem('page')->isHit(), 'the removal of the tagged item');
}

function laravel(string $url, string $name): void
{
    $redis = new RedisManager(new Container(), 'phpredis', ['default' => ['url' => $url]]);
    $hit = fn () => $redis->throttle($name)->allow(3)->every(3600)->block(0)->then(fn () => 1, fn () => 0);
    $hits = $hit() + $hit() + $hit() + $hit() + $hit();
    expect($hits <= 3, "a throttle has admitted $hits hits");
    succeed($hits === 3, 'the throttle');

    $queue = new RedisQueue($redis, $name);
    $queue->setContainer(new Container());
    $ids = [$queue->push('Job', 'now'), $queue->later(-1, 'Job', 'delayed')];
    foreach ($ids as $id) {
        $job = $queue->pop();
        succeed($job?->getJobId() === $id, 'a pop');
        $job->delete();
    }
    succeed($queue->size() === 0, 'a delete');
}

stream_set_blocking(STDIN, false);
while (fgets(STDIN) !== false || !feof(STDIN)) {
    try {
        ['symfony' => 'symfony', 'laravel' => 'laravel'][$argv[1]](getenv('REDIS_URL'), bin2hex(random_bytes(8)));
        echo "done\n";
    } catch (Exception $error) {
        fwrite(STDERR, "disturbed: {$error->getMessage()}\n");
    }
    usleep(50_000);
}
