/**
 * Runs seeded sequences of AMQP operations on RabbitMQ and on tidemark, and compares deliveries, flags, counts and reply codes. The exit
 * status is 1 if they differ. Needs `.ci/install-rabbitmq`. RabbitMQ's results are cached in the system's temporary directory.
 *
 *   node scripts/run.mjs test/amqp-comparison/main.ts [--cases 2000] [--seed 1] [--timeout-ms 30000] [--shrink] [--without FEATURE]...
 *     [node] [cluster] [rabbitmq]
 *
 * `cluster` has three nodes with TLS and ACLs, and each connection uses another node. `rabbitmq` compares RabbitMQ with itself, to check that
 * the sequences are deterministic.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Lazy } from '../../runtime/lazy.ts'
import { flagsOf, knownOf } from '../../scripts/flags.ts'
import { startAmqpCluster, startAmqpNode } from '../support/amqp-servers.ts'
import { compare, describe, shrink } from './compare.ts'
import { startRabbitMq } from '../support/rabbitmq.ts'
import { FEATURES, sequenceOf } from './sequences.ts'

const CONCURRENCY = 6
const DIFFERENCES_MAX = 10

const { values: flags, positionals: names } = flagsOf({
  allowPositionals: true,
  options: {
    cases: { type: 'string', default: '2000' },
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
const rabbitMq = new Lazy(() => startRabbitMq(join(directory, 'rabbitmq')))

async function start(target: string): Promise<readonly string[]> {
  if (target === 'cluster') return (await startAmqpCluster(directory)).urls
  return [await (target === 'node' ? startAmqpNode(directory) : rabbitMq.load())]
}

for (const target of names.length === 0 ? ['node', 'cluster'] : names) {
  const servers = { rabbitMq: () => rabbitMq.load(), tidemark: await start(target) }
  let [cases, differences] = [0, 0]
  const work = async (): Promise<void> => {
    while (cases < Number(flags.cases) && differences < DIFFERENCES_MAX) {
      const seed = Number(flags.seed) + cases++
      const difference = await compare(servers, sequenceOf(seed, features), Number(flags['timeout-ms']))
      if (difference === undefined) continue
      differences++
      const description = describe(flags.shrink ? await shrink(servers, difference) : difference)
      console.log(`FOUND a difference; repeat with: ${target} --cases 1 --seed ${seed} --shrink\n${description}`)
    }
  }
  await Promise.all(Array.from({ length: CONCURRENCY }, work))
  console.log(`${target}: ${cases} sequences, ${differences} differences`)
  if (differences > 0) process.exitCode = 1
}
process.exit()
