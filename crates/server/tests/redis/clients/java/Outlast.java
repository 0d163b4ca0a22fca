// Writes, subscribes and works off a queue with Jedis, Lettuce or Redisson, until it is killed. See README.md.

import io.lettuce.core.ReadFrom;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.masterreplica.MasterReplica;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import org.redisson.Redisson;
import org.redisson.config.Config;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisPubSub;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.UnifiedJedis;

final class Outlast {
    private static final String URL = System.getenv("REDIS_URL");
    private static final String PASSWORD = System.getenv("REDIS_PASSWORD");
    private static final List<String> SENTINELS = List.of(System.getenv("REDIS_SENTINELS").split(","));
    private static final String MASTER = "mymaster";
    // It is loaded only once, so no job arrives from a node that does not know it.
    private static final String ENQUEUE = "return redis.call('RPUSH', KEYS[1], ARGV[1])";

    private interface Step {
        void run() throws InterruptedException;
    }

    public static void main(String[] arguments) {
        var name = arguments[0];
        switch (name) {
            case "jedis" -> jedis(name);
            case "lettuce" -> lettuce(name);
            case "redisson" -> redisson(name);
            default -> throw new IllegalArgumentException("unknown library: " + name);
        }
    }

    private static UnifiedJedis connectJedis() {
        if (!URL.isEmpty()) {
            return redis.clients.jedis.RedisClient.create(URI.create(URL));
        }
        var sentinels = SENTINELS.stream().map(HostAndPort::from).collect(Collectors.toSet());
        var config = DefaultJedisClientConfig.builder().password(PASSWORD).build();
        return RedisSentinelClient.builder().masterName(MASTER).sentinels(sentinels).clientConfig(config).build();
    }

    private static void jedis(String name) {
        var client = connectJedis();
        inBackground(() -> client.subscribe(new JedisPubSub() {
            @Override
            public void onMessage(String channel, String number) {
                say("heard", number);
            }
        }, name));
        inBackground(() -> say("took", client.blpop(0, name).get(1)));
        var hash = client.scriptLoad(ENQUEUE);
        write(name, key -> client.set(key, "1"), number -> {
            client.publish(name, number);
            client.evalsha(hash, 1, name, number);
        });
    }

    private static StatefulRedisConnection<String, String> preferReplicas(RedisClient client, RedisURI address) {
        var connection = MasterReplica.connect(client, StringCodec.UTF8, address);
        connection.setReadFrom(ReadFrom.REPLICA_PREFERRED);
        return connection;
    }

    private static void lettuce(String name) {
        var sentinelUrl = "redis-sentinel://%s@%s#%s".formatted(PASSWORD, String.join(",", SENTINELS), MASTER);
        var address = RedisURI.create(URL.isEmpty() ? sentinelUrl : URL);
        var client = RedisClient.create(address);
        var subscriber = client.connectPubSub();
        subscriber.addListener(new RedisPubSubAdapter<>() {
            @Override
            public void message(String channel, String number) {
                say("heard", number);
            }
        });
        subscriber.sync().subscribe(name);
        var worker = client.connect().sync();
        inBackground(() -> say("took", worker.blpop(0, name).getValue()));
        var writer = (URL.isEmpty() ? preferReplicas(client, address) : client.connect()).sync();
        var hash = writer.scriptLoad(ENQUEUE);
        write(name, key -> writer.set(key, "1"), number -> {
            writer.get(name + ":" + number);
            writer.publish(name, number);
            writer.evalsha(hash, ScriptOutputType.INTEGER, new String[] {name}, number);
        });
    }

    private static void redisson(String name) {
        var config = new Config().setCodec(org.redisson.client.codec.StringCodec.INSTANCE);
        if (URL.isEmpty()) {
            var servers = config.useSentinelServers().setMasterName(MASTER).setPassword(PASSWORD);
            SENTINELS.forEach(address -> servers.addSentinelAddress("redis://" + address));
        } else {
            config.useSingleServer().setAddress(URL.replaceFirst("//.*@", "//")).setPassword(PASSWORD);
        }
        var client = Redisson.create(config);
        client.getTopic(name).addListener(String.class, (channel, number) -> say("heard", number));
        inBackground(() -> say("took", client.getBlockingQueue(name).take()));
        write(name, key -> client.getBucket(key).set("1"), number -> {
            // Redisson loads the lock's scripts on one connection of its pool, and runs them on another.
            var lock = client.getLock("lock:" + number);
            lock.lock();
            client.getBucket(name + ":" + number).get();
            lock.unlock();
            client.getTopic(name).publish(number);
            client.getQueue(name).add(number);
        });
    }

    private static void write(String name, Consumer<String> set, Consumer<String> send) {
        repeat("error", () -> {
            var number = Long.toString(System.currentTimeMillis());
            set.accept(name + ":" + number);
            say("wrote", number);
            send.accept(number);
        });
    }

    private static void inBackground(Step step) {
        new Thread(() -> repeat("disturbed", () -> {
            while (true) {
                step.run();
            }
        })).start();
    }

    private static void repeat(String failure, Step step) {
        while (true) {
            try {
                step.run();
            } catch (InterruptedException | RuntimeException error) {
                say(failure, error);
            }
            LockSupport.parkNanos(Duration.ofMillis(50).toNanos());
        }
    }

    private static void say(String event, Object text) {
        System.out.println(event + " " + text);
    }
}
