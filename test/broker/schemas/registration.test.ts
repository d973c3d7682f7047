import { expect, it } from 'vitest'
import { register } from '../../../broker/schemas/registration.ts'
import type { RegistryCall } from '../../../broker/schemas/registry-call.ts'
import { RegistryState } from '../../../broker/schemas/registry-state.ts'
import { RequestInput } from '../../../broker/schemas/request-input.ts'

function registerIn(state: RegistryState, subject: string, schema: string) {
  return register({
    state,
    input: new RequestInput({ subject }, '', JSON.stringify({ schema })),
    access: {} as RegistryCall['access'],
    parser: async () => ({
      prepare: async ({ text }) => ({ text, normalized: text }),
      incompatibilities: async () => [],
      serialized: async () => '',
    }),
    nextTurn: async () => {},
    reserveId: async () => state.highestId + 1,
    async change(decide) {
      const { records, result } = await decide()
      for (const record of records) state.apply(record)
      return result
    },
  })
}

it('limits a subject to 10,000 versions, including soft-deleted ones', async () => {
  const state = new RegistryState()
  const { id } = await registerIn(state, 'full', '"int"')
  for (let version = 2; version < 10_000; version++)
    state.apply({ kind: 'version', subject: 'full', version, value: { id, deleted: true } })
  expect(await registerIn(state, 'full', '"long"')).toMatchObject({ version: 10_000 })
  await expect(registerIn(state, 'full', '"double"')).rejects.toThrow('the limit of 10000 versions')
  expect(await registerIn(state, 'full', '"long"')).toMatchObject({ version: 10_000 })
  expect(await registerIn(state, 'other', '"double"')).toMatchObject({ version: 1 })
  state.apply({ kind: 'version', subject: 'full', version: 2, value: null })
  expect(await registerIn(state, 'full', '"double"')).toMatchObject({ version: 10_001 })
})
