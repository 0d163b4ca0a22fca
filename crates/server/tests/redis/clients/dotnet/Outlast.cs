// Writes, subscribes and works off a queue with StackExchange.Redis or Hangfire, until it is killed. See README.md.
using System;
using System.Threading;
using Hangfire;
using Hangfire.Redis.StackExchange;
using StackExchange.Redis;

public static class Outlast
{
    const string Enqueue = "return redis.call('RPUSH', KEYS[1], ARGV[1])";

    public static void Main(string[] arguments)
    {
        var library = arguments[0];
        var redis = Connect();
        var send = library == "hangfire" ? StartHangfire(redis) : StartClient(redis, library);
        Repeat("error", () =>
        {
            var number = DateTimeOffset.UtcNow.ToUnixTimeMilliseconds();
            redis.GetDatabase().StringSet($"{library}:{number}", 1);
            Console.WriteLine($"wrote {number}");
            send(number);
        });
    }

    public static void Took(long number) => Console.WriteLine($"took {number}");

    static string Setting(string name) => Environment.GetEnvironmentVariable($"REDIS_{name}") ?? "";

    static ConnectionMultiplexer Connect()
    {
        var address = Setting("URL") == "" ? $"{Setting("SENTINELS")},serviceName=mymaster" : new Uri(Setting("URL")).Authority;
        var timeouts = Setting("TIMEOUTS") == "" ? "" : ",abortConnect=false,syncTimeout=2000,asyncTimeout=2000,keepAlive=5";
        return ConnectionMultiplexer.Connect($"{address},password={Setting("PASSWORD")}{timeouts}");
    }

    static Action<long> StartClient(ConnectionMultiplexer redis, string name)
    {
        var (database, channel) = (redis.GetDatabase(), RedisChannel.Literal(name));
        redis.GetSubscriber().Subscribe(channel, (_, number) => Console.WriteLine($"heard {number}"));
        // The library has no blocking commands.
        new Thread(() => Repeat("disturbed", () =>
        {
            while (database.ListLeftPop(name) is { HasValue: true } job) Took((long)job);
        })).Start();
        // With only the hash, the library cannot load the script again.
        var hash = redis.GetServer(database.IdentifyEndpoint()).ScriptLoad(Enqueue);
        return number =>
        {
            database.Publish(channel, number);
            database.ScriptEvaluate(hash, [name], [number]);
        };
    }

    static Action<long> StartHangfire(ConnectionMultiplexer redis)
    {
        JobStorage.Current = new RedisStorage(redis);
        _ = new BackgroundJobServer();
        return number => BackgroundJob.Enqueue(() => Took(number));
    }

    static void Repeat(string failure, Action step)
    {
        for (; ; Thread.Sleep(50))
        {
            try
            {
                step();
            }
            catch (Exception error)
            {
                Console.WriteLine($"{failure} {error.GetBaseException().Message}");
            }
        }
    }
}
