import { expect, it } from 'vitest'
import { codeOf } from './kafka-errors.ts'

const attempts = (...errors: object[]): object => ({ name: 'MultipleErrors', errors })

it('reports a fetch session error only if no other error explains it', () => {
  expect(codeOf(attempts({ code: 'PLT_KFK_NETWORK' }, { apiCode: 71 }))).toBe('UNAVAILABLE')
  expect(codeOf(attempts({ apiCode: 6 }, { apiCode: 70 }, { apiCode: 71 }))).toBe('NOT_LEADER')
  expect(codeOf(attempts({ apiCode: 71 }, { apiCode: 71 }))).toBe("Kafka's error 71")
})
