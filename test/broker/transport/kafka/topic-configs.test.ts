import { describe, expect, it } from 'vitest'
import { describeTopicConfigs, fromKafkaValue, toKafkaValue } from '../../../../broker/transport/kafka/topic-configs.ts'
import { checkTopicConfig, DEFAULT_TOPIC_CONFIG, parseTopicConfig, TOPIC_SETTINGS } from '../../../../protocol/settings/topic-config.ts'
import { KAFKA_SETTINGS } from '../../../protocol/kafka-topic-settings.ts'

describe('settings for Kafka', () => {
  it.each([
    ['retention.ms', '7d', '604800000'],
    ['retention.bytes', 'unlimited', '-1'],
    ['max.compaction.lag.ms', 'unlimited', '9223372036854775807'],
    ['segment.bytes', '1MiB', '1048576'],
    ['message.timestamp.type', 'append', 'LogAppendTime'],
    ['min.insync.replicas', '2', '2'],
    ['flush.ms', '5', '5'],
  ])('%s: %s is %s in Kafka, and is parsed from both forms', (key, own, kafkas) => {
    expect(toKafkaValue(key, own)).toBe(kafkas)
    expect([own, kafkas].map((value) => fromKafkaValue(key, value))).toEqual([own, own])
  })

  it.each(KAFKA_SETTINGS.map((setting) => [setting[0], setting] as const))(
    '%s is accepted, takes effect and is described as given (%#)',
    (_, [key, value, effect, described = value]) => {
      // Test both stored forms of the value: converted, as when a Kafka client sets it, and unchanged, as when the client library does.
      for (const own of [{ [key]: fromKafkaValue(key, value) }, { [key]: value }]) {
        checkTopicConfig(own)
        expect(parseTopicConfig(own)).toEqual({ ...DEFAULT_TOPIC_CONFIG, ...effect })
        const config = describeTopicConfigs({ own, cluster: {}, builtIn: {} }).find(({ name }) => name === key)
        expect(config).toMatchObject({ value: described, configSource: 1 })
      }
    },
  )

  it.each([
    ['retention.ms', '9223372036854775808'],
    ['retention.ms', '-2'],
    ['segment.ms', '0'],
    ['max.message.bytes', '2147483648'],
    ['cleanup.policy', 'compact,'],
    ['min.cleanable.dirty.ratio', '1e1'],
    ['min.cleanable.dirty.ratio', 'NaN'],
  ])('%s=%s is refused', (key, value) => {
    expect(() => checkTopicConfig({ [key]: fromKafkaValue(key, value) })).toThrow(key)
  })

  it('mean the same when every value is sent back as it was described', () => {
    const before = Object.fromEntries(Object.entries(TOPIC_SETTINGS).map(([key, { defaultText }]) => [key, defaultText]))
    const after = describeTopicConfigs({ own: before, cluster: {}, builtIn: {} }).map(({ name, value }) => [
      name,
      fromKafkaValue(name, value),
    ])
    expect(parseTopicConfig(Object.fromEntries(after))).toEqual(parseTopicConfig(before))
  })

  it.each([
    ['cleanup.policy', 'compact, delete', 'compact,delete'],
    ['preallocate', 'True', 'true'],
    ['retention.ms', 'soon', 'soon'],
  ])('%s may be written as %s', (key, value, own) => {
    expect(fromKafkaValue(key, value)).toBe(own)
  })
})
