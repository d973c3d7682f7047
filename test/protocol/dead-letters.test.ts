import { expect, it } from 'vitest'
import { deadLetterSources, deadLetterTopicOptions, deadLetterTopics, originOf } from '../../protocol/jobs/dead-letters.ts'

const PARTITIONS = Array.from({ length: 20 }, () => ({ replicas: [1, 2] }))

it('a dead-letter topic inherits no setting that could make it lose or reject dead letters', () => {
  const configs = {
    'cleanup.policy': 'compact',
    durability: 'none',
    'max.message.bytes': '1KiB',
    'message.timestamp.after.max.ms': '0ms',
    'min.insync.replicas': '3',
    'retention.bytes': '1MiB',
    'retention.hold.unfinished': 'true',
    'retention.ms': '1m',
  }
  expect(deadLetterTopicOptions({ partitions: PARTITIONS, configs })).toEqual({
    partitions: 12,
    replicas: 2,
    configs: { 'max.message.bytes': '64MiB', 'min.insync.replicas': '2' },
  })
})

it.each(['30d', 'unlimited'])('a dead-letter topic inherits the longer retention %s', (retention) => {
  const { configs } = deadLetterTopicOptions({ partitions: PARTITIONS, configs: { 'retention.ms': retention } })
  expect(configs['retention.ms']).toBe(retention)
})

it('a deny rule on a topic covers its fallback dead-letter topic too', () => {
  const names = deadLetterTopics('sales', 'eu_billing')
  expect(names).toEqual(['sales.eu_billing.dead', expect.stringMatching(/^sales\.eu_billing-[0-9a-f]{8}\.dead$/)])
  for (const name of names) expect(deadLetterSources(name)).toContain('sales')
})

it.each(['', '-1', '1.5', '1e3', '2147483648'])('a record that claims the partition "%s" is not a dead letter', (partition) => {
  const headersWith = (text: string) =>
    Object.entries({ topic: 't', group: 'g', offset: '0', partition: text }).map(
      ([name, value]) => [`tidemark-dead-${name}`, Buffer.from(value)] as const,
    )
  expect(originOf(headersWith('0'))).toBeDefined()
  expect(originOf(headersWith(partition))).toBeUndefined()
})
