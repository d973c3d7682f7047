import { expect, it } from 'vitest'
import { ProducerPool } from '../../../broker/records/producer-pool.ts'
import { type ErrorCode, type Outcome, TidemarkError } from '../../../protocol/errors.ts'

function setUp() {
  let nextId = 1
  const pool = new ProducerPool({ take: async () => nextId++ })
  const stamps: string[] = []
  /** Writes `count` records through the pool. Each attempt fails with the next entry of `errors`, and succeeds if none is left. */
  const write = (partition: string, count: number, ...errors: [ErrorCode, Outcome][]): Promise<unknown> =>
    pool
      .use(partition, count, async (stamp) => {
        stamps.push(`${stamp?.id}:${stamp?.baseSequence}`)
        const [code, outcome] = errors.shift() ?? []
        if (code !== undefined) throw new TidemarkError(code, undefined, { outcome })
      })
      .catch(({ code }: TidemarkError) => code)
  return { write, stamps }
}

it('continues the sequence of a producer per partition, and gives concurrent writes a producer each', async () => {
  const { write, stamps } = setUp()
  await write('a', 3)
  await write('b', 1)
  await Promise.all([write('a', 2), write('a', 1)])
  expect(stamps).toEqual(['1:0', '2:0', '1:3', '3:0'])
})

it('reuses the sequence of a batch that was not written, but never that of one that may have been', async () => {
  const { write, stamps } = setUp()
  expect(await write('a', 3, ['BUSY', 'failed'])).toBe('BUSY')
  expect(await write('a', 3, ['UNAVAILABLE', 'indeterminate'])).toBe('UNAVAILABLE')
  await write('a', 3)
  expect(stamps).toEqual(['1:0', '1:0', '2:0'])
})

it('replaces a producer whose last batches the partition has lost', async () => {
  const { write, stamps } = setUp()
  await write('a', 3)
  expect(await write('a', 1, ['OUT_OF_ORDER_SEQUENCE', 'failed'])).toBeUndefined()
  expect(stamps).toEqual(['1:0', '1:3', '2:0'])
})

it('writes without a producer while there is no controller', async () => {
  const pool = new ProducerPool({ take: () => Promise.reject(new TidemarkError('NOT_CONTROLLER')) })
  expect(await pool.use('a', 1, async (stamp) => stamp ?? 'unstamped')).toBe('unstamped')
})
