<?php
// The test program for Symfony Messenger on PHP's amqp extension. See `clients.ts` for its commands.

require 'Symfony/Component/Messenger/autoload.php';
require 'Symfony/Component/EventDispatcher/autoload.php';

use Psr\Container\ContainerInterface;
use Symfony\Component\EventDispatcher\EventDispatcher;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\{AmqpTransport, Connection};
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\EventListener\{SendFailedMessageForRetryListener, SendFailedMessageToFailureTransportListener};
use Symfony\Component\Messenger\Exception\TransportException;
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\MessageBus;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;
use Symfony\Component\Messenger\Retry\MultiplierRetryStrategy;
use Symfony\Component\Messenger\Stamp\DelayStamp;
use Symfony\Component\Messenger\Worker;

const RETRIES = 2;
const DELAY_MS = 500;

final class Job
{
    public float $createdAt;

    public function __construct(public int $number)
    {
        $this->createdAt = microtime(true);
    }
}

/** Has the same service for every transport. */
final class Service implements ContainerInterface
{
    public function __construct(private object $service) {}

    public function get($id): object
    {
        return $this->service;
    }

    public function has($id): bool
    {
        return true;
    }
}

function urls(): array
{
    // The extension's C library checks only the DNS names of a certificate.
    return explode(' ', str_replace('@127.0.0.1:', '@localhost:', getenv('AMQP_URLS')));
}

function transport(string $url, string $name): AmqpTransport
{
    $options = ['exchange' => ['name' => $name], 'queues' => [$name => []], 'confirm_timeout' => 60, 'cacert' => getenv('CA_FILE')];
    return new AmqpTransport(Connection::fromDsn($url, $options));
}

/** Runs a worker until the handler stops it. */
function work(AmqpTransport $jobs, callable $handler, ?AmqpTransport $failures = null): void
{
    $events = new EventDispatcher();
    $events->addSubscriber(new SendFailedMessageForRetryListener(new Service($jobs), new Service(new MultiplierRetryStrategy(RETRIES, 200, 2))));
    if ($failures !== null) $events->addSubscriber(new SendFailedMessageToFailureTransportListener(new Service($failures)));
    $handle = function (Job $job) use (&$worker, $handler) { $handler($job, $worker); };
    $worker = new Worker(['jobs' => $jobs], new MessageBus([new HandleMessageMiddleware(new HandlersLocator([Job::class => [$handle]]))]), $events);
    $worker->run(['sleep' => 20_000]);
}

function expect(bool $condition, string $problem): void
{
    if (!$condition) throw new LogicException($problem);
}

function delayed_jobs(): void
{
    $sender = transport(urls()[0], 'symfony.delayed');
    foreach (range(1, 100) as $number) $sender->send(new Envelope(new Job($number), [new DelayStamp(DELAY_MS)]));
    $waited = [];
    work(transport(array_reverse(urls())[0], 'symfony.delayed'), function (Job $job, Worker $worker) use (&$waited) {
        $waited[] = [$job->number, 1000 * (microtime(true) - $job->createdAt)];
        if (count($waited) === 100) $worker->stop();
    });
    expect(array_column($waited, 0) === range(1, 100), 'the delayed jobs were repeated or reordered');
    expect(min(array_column($waited, 1)) > 0.9 * DELAY_MS, 'a delayed job was early');
}

/** Job n fails n times, so the last one exhausts its retries. */
function retried_jobs(): void
{
    [$jobs, $failures] = [transport(urls()[0], 'symfony.retried'), transport(array_reverse(urls())[0], 'symfony.failed')];
    $failures->setup();
    foreach (range(0, 3) as $number) $jobs->send(new Envelope(new Job($number)));
    $runs = [0, 0, 0, 0];
    work($jobs, function (Job $job, Worker $worker) use (&$runs) {
        $runs[$job->number]++;
        if (array_sum($runs) === 9) $worker->stop();
        if ($runs[$job->number] <= $job->number) throw new RuntimeException('the job fails');
    }, $failures);
    expect($runs === [1, 2, 3, 3], 'the jobs ran ' . implode(', ', $runs) . ' times');
    work($failures, function (Job $job, Worker $worker) use (&$failed) {
        $failed = $job->number;
        $worker->stop();
    });
    expect($failed === 3, "job $failed is in the failure transport");
}

/** Messenger has no failover of its own, so this takes the place of a process supervisor and a load balancer. */
function stay_connected(callable $use): never
{
    for ($at = 0; ; $at++) {
        try {
            $use(transport(urls()[$at % count(urls())], 'symfony.numbers'));
        } catch (TransportException | AMQPException $error) {
            fwrite(STDERR, $error->getMessage() . "\n");
            usleep(100_000);
        }
    }
}

$number = 0;
match ($argv[1]) {
    'check' => array_map(function (string $feature) {
        $feature();
        echo "$feature\n";
    }, ['delayed_jobs', 'retried_jobs']),
    'publish' => stay_connected(function (AmqpTransport $jobs) use (&$number) {
        for (; ; usleep(50_000)) {
            $jobs->send(new Envelope(new Job(++$number), $number % 2 === 0 ? [new DelayStamp(DELAY_MS)] : []));
            echo "$number\n";
        }
    }),
    'work' => stay_connected(fn (AmqpTransport $jobs) => work($jobs, fn (Job $job) => print "$job->number\n")),
};
