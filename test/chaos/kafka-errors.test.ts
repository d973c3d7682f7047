import { Consumer } from '@platformatic/kafka'
import { expect, it } from 'vitest'
import { startTidemark } from '../../testing/index.ts'
import { NEVER_MS } from '../support/timeouts.ts'
import { codeOf } from './kafka-errors.ts'

const attempts = (...errors: object[]): object => ({ name: 'MultipleErrors', errors })

it('reports a fetch session error only if no other error explains it', () => {
  expect(codeOf(attempts({ code: 'PLT_KFK_NETWORK' }, { apiCode: 71 }))).toBe('UNAVAILABLE')
  expect(codeOf(attempts({ apiCode: 6 }, { apiCode: 70 }, { apiCode: 71 }))).toBe('NOT_LEADER')
  expect(codeOf(attempts({ apiCode: 71 }, { apiCode: 71 }))).toBe("Kafka's error 71")
})

it('accepts MEMBER_ID_REQUIRED only from a concurrent join that the closing of its consumer has ended', async () => {
  await using node = await startTidemark({ config: { groups: { joinDelayMs: 0, offsetsPartitions: 1 } } })
  const retryDelay = (...args: unknown[]): number => (codeOf(args.at(-1)) === "Kafka's error 79" ? NEVER_MS : 50)
  const consumer = new Consumer({ clientId: 'c', groupId: 'g', bootstrapBrokers: [node.address], retries: 1000, retryDelay })
  const [first, second] = [consumer.joinGroup({}), consumer.joinGroup({}).catch(codeOf)]
  await first
  await consumer.close(true)
  expect(await second).toBe('UNKNOWN_MEMBER_ID')
  expect(codeOf(attempts({ apiCode: 79 }, { apiCode: 79 }))).toBe("Kafka's error 79")
})
