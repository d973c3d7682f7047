/**
 * Runs seeded sequences of AMQP and STOMP operations on RabbitMQ and on tidemark, and compares deliveries, flags, counts and reply codes.
 * The exit status is 1 if they differ. Needs `.ci/install-rabbitmq`. RabbitMQ's results are cached in the temporary directory.
 *
 *   node scripts/run.mjs test/interop/amqp-comparison/main.ts [--cases 2000] [--seed 1] [--timeout-ms 30000] [--shrink] [--without FEATURE]...
 *     [--stomp-cases N] [--workloads N] [node] [cluster] [rabbitmq]
 *
 * `cluster` has three nodes with TLS and ACLs, and each connection uses another node. `rabbitmq` compares RabbitMQ with itself, to check that
 * the sequences are deterministic. By default, STOMP gets a quarter as many sequences as AMQP. So do the workloads
 * (`workloads.ts`), which have competing consumers, quorum queues, poison messages, transactions and large backlogs.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Lazy } from '../../../runtime/lazy.ts'
import { flagsOf, knownOf } from '../../../scripts/flags.ts'
import { startAmqpCluster, startAmqpNode } from '../../support/amqp-servers.ts'
import { reservePorts } from '../../support/ports.ts'
import { compare, describe, shrink } from './compare.ts'
import { startRabbitMqNode } from '../../support/rabbitmq.ts'
import { FEATURES, sequenceOf } from './sequences.ts'
import { compareStomp } from './stomp.ts'
import { compareWorkload } from './workloads.ts'

const CONCURRENCY = 6
const DIFFERENCES_MAX = 10

const { values: flags, positionals: names } = flagsOf({
  allowPositionals: true,
  options: {
    cases: { type: 'string', default: '2000' },
    'stomp-cases': { type: 'string' },
    workloads: { type: 'string' },
    seed: { type: 'string', default: '1' },
    'timeout-ms': { type: 'string', default: '30000' },
    shrink: { type: 'boolean', default: false },
    without: { type: 'string', multiple: true, default: [] as string[] },
  },
})
knownOf('target', names, ['node', 'cluster', 'rabbitmq'])
knownOf('feature', flags.without, FEATURES)
const features = FEATURES.filter((feature) => !flags.without.includes(feature))

const directory = mkdtempSync(join(tmpdir(), 'tidemark-amqp-comparison-'))
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => process.exit(1))
process.on('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 3 }))
const stompPort = await reservePorts(1)
const rabbitMq = new Lazy(async () => {
  const files = { RABBITMQ_CONFIG_FILE: join(directory, 'rabbitmq.conf'), RABBITMQ_ENABLED_PLUGINS_FILE: join(directory, 'plugins') }
  writeFileSync(files.RABBITMQ_CONFIG_FILE, `stomp.listeners.tcp.1 = 127.0.0.1:${stompPort}\n`)
  writeFileSync(files.RABBITMQ_ENABLED_PLUGINS_FILE, '[rabbitmq_stomp].')
  return (await startRabbitMqNode(join(directory, 'rabbitmq'), files)).url
})

async function start(target: string): Promise<readonly string[]> {
  if (target === 'cluster') return (await startAmqpCluster(directory)).urls
  return [await (target === 'node' ? startAmqpNode(directory) : rabbitMq.load())]
}

/** `run` resolves with the description of a difference, if it finds one. */
async function runSeeds(title: string, count: number, run: (seed: number) => Promise<string | undefined>): Promise<void> {
  let [cases, differences] = [0, 0]
  const work = async (): Promise<void> => {
    while (cases < count && differences < DIFFERENCES_MAX) {
      const description = await run(Number(flags.seed) + cases++)
      if (description === undefined) continue
      differences++
      console.log(`FOUND a difference; repeat with: ${description}`)
    }
  }
  await Promise.all(Array.from({ length: CONCURRENCY }, work))
  console.log(`${title}: ${cases} sequences, ${differences} differences`)
  if (differences > 0) process.exitCode = 1
}

const timeoutMs = Number(flags['timeout-ms'])
const quarter = Math.floor(Number(flags.cases) / 4)
for (const target of names.length === 0 ? ['node', 'cluster'] : names) {
  const servers = { rabbitMq: () => rabbitMq.load(), tidemark: await start(target) }
  await runSeeds(target, Number(flags.cases), async (seed) => {
    const difference = await compare(servers, sequenceOf(seed, features), timeoutMs)
    return (
      difference &&
      `${target} --cases 1 --seed ${seed} --shrink\n${describe(flags.shrink ? await shrink(servers, difference) : difference)}`
    )
  })
  await runSeeds(`${target}, STOMP`, Number(flags['stomp-cases'] ?? quarter), async (seed) => {
    const reference = { urls: [await rabbitMq.load()], stompPort }
    const difference = await compareStomp(seed, reference, target === 'rabbitmq' ? reference : { urls: servers.tidemark }, timeoutMs)
    return difference && `${target} --cases 0 --stomp-cases 1 --seed ${seed}\n${difference}`
  })
  await runSeeds(`${target}, workloads`, Number(flags.workloads ?? quarter), async (seed) => {
    const difference = await compareWorkload(seed, await rabbitMq.load(), servers.tidemark, timeoutMs)
    return difference && `${target} --cases 0 --workloads 1 --seed ${seed}\n${difference}`
  })
}
process.exit()
