/**
 * Compares whole workloads by the fate of each message: its deliveries, their flags, and its dead letter. Unlike the effects of single
 * operations, these do not depend on which of several competing consumers receives a message.
 */
import { pick, streamOf } from '../../support/random.ts'
import { type Fate, type Workload, WorkloadRun } from './workload-run.ts'

const LINES_MAX = 4

/** Returns the description of the differences, if there are any. */
export async function compareWorkload(
  seed: number,
  rabbitMq: string,
  tidemark: readonly string[],
  timeoutMs: number,
): Promise<string | undefined> {
  const workload = workloadOf(seed)
  const outcomeOn = (urls: readonly string[]): Promise<Set<string>> => new WorkloadRun(workload, urls, timeoutMs).outcome()
  const [expected, actual] = await Promise.all([outcomeOn([rabbitMq]), outcomeOn(tidemark)])
  const only = (name: string, own: Set<string>, other: Set<string>): string[] =>
    [...own.difference(other)].slice(0, LINES_MAX).map((line) => `  ${name}: ${line}`)
  const differences = [...only('RabbitMQ', expected, actual), ...only('tidemark', actual, expected)]
  const { fates, ...settings } = workload
  return differences.length === 0 ? undefined : [...differences, `    ${fates.length} messages, ${JSON.stringify(settings)}`].join('\n')
}

function workloadOf(seed: number): Workload {
  const chance = streamOf(seed, 'workload')
  const isQuorum = chance() < 0.5
  const count = pick(chance, [60, 90, 120])
  const kinds: readonly Fate[] = ['requeue', 'reject', isQuorum ? 'poison' : 'requeue']
  const fates = Array.from({ length: count }, (): Fate => (chance() < 0.85 ? 'ack' : pick(chance, kinds)))
  const isBurst = chance() < 0.3
  const transactionSize = pick(chance, [0, 0, 1, 7])
  // A quorum queue enforces reject-publish inexactly, and a refusal fails a whole commit.
  const overflow = isQuorum || transactionSize > 0 ? 'drop-head' : pick(chance, ['drop-head', 'reject-publish'])
  const limit = !isBurst && chance() < 0.6 && { 'x-max-length': pick(chance, [count, count, count / 2]), 'x-overflow': overflow }
  const quorum = isQuorum && { 'x-queue-type': 'quorum', ...(chance() < 0.7 && { 'x-delivery-limit': pick(chance, [1, 3]) }) }
  return {
    fates,
    arguments: { ...limit, ...quorum },
    bodyBytes: pick(chance, [10, 25_000, 40_000]),
    transactionSize,
    consumers: pick(chance, [1, 2, 3, 3]),
    prefetch: pick(chance, [1, 10, 250]),
    isBurst,
    settlesInTransactions: chance() < 0.25,
  }
}
