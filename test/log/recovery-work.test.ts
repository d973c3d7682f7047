/** The cost of recovery, measured in bytes read because the duration depends on the disk. */
import { describe, expect, it } from 'vitest'
import { batchOf, configOf, crashed, createWorld, openDir, openOrders, put } from './support.ts'

const BIG = 'x'.repeat(700)

describe('startup after a crash', () => {
  /**
   * Writes `sealed` records, a checkpoint and `tail` more records, and then crashes. Returns the bytes that recovery reads from segments
   * (`log`) and from other files (`rest`).
   */
  async function readAtStart(sealed: number, tail: number, config = configOf()): Promise<{ readonly log: number; readonly rest: number }> {
    const world = createWorld()
    const log = await openOrders(await openDir(world), config)
    for (let i = 0; i < sealed; i++) await put(log, BIG)
    await log.checkpoint()
    for (let i = 0; i < tail; i++) await put(log, BIG)
    const next = crashed(world)
    const bytes = { log: 0, rest: 0 }
    const { files } = next
    const open = files.open.bind(files)
    files.open = async (path, mode) => {
      const handle = await open(path, mode)
      const read = handle.read.bind(handle)
      handle.read = async (...parameters) => {
        const done = await read(...parameters)
        bytes[path.endsWith('.log') ? 'log' : 'rest'] += done
        return done
      }
      return handle
    }
    const again = await openOrders(await openDir(next), config)
    expect(again.logEndOffset).toBe(sealed + tail)
    return bytes
  }

  it('reads the same log bytes with 4 and 16 times the sealed data, plus one checkpoint line per segment', async () => {
    // A segment holds five records, so the three records after the checkpoint always start a new segment.
    const [one, four, sixteen] = [await readAtStart(50, 3), await readAtStart(200, 3), await readAtStart(800, 3)]
    expect(one.log).toBeGreaterThan(3 * BIG.length)
    expect([four.log, sixteen.log]).toEqual([one.log, one.log])
    expect(four.rest - one.rest).toBeLessThan(30 * 20)
    expect(sixteen.rest - one.rest).toBeLessThan(150 * 20)
  })

  it('reads additional log bytes only for data beyond the checkpoint', async () => {
    // Keep everything in one segment, because a roll writes a checkpoint.
    const large = configOf({ segmentBytes: 1 << 20 })
    const [few, many] = [await readAtStart(50, 3, large), await readAtStart(50, 48, large)]
    const batchBytes = batchOf([BIG]).length
    expect(many.log - few.log).toBe(45 * batchBytes)
  })
})
