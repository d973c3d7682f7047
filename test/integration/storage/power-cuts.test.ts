/** Simulated power loss for a real node on a real file system. `npm run crash:power` runs 200 power cuts. */
import { afterEach, expect, it } from 'vitest'
import { CuttableDisk } from '../../crash/cuttable-disk.ts'
import { cutPower } from '../../crash/power-cuts.ts'

const NEEDS = 'needs the right to mount file systems, mkfs.xfs and mkfs.ext4'

/** A record is missing from its offset, or its key has an older value. The timing of the cut decides which topic loses records first. */
const LOST_RECORD = /nothing instead of record|^key \d+: \d+ instead of record \d+ or a newer one/

let disk: CuttableDisk | undefined

afterEach(() => {
  disk?.close()
  disk = undefined
})

it('loses no acknowledged record in three power cuts', async (context) => {
  disk = CuttableDisk.make()
  if (disk === undefined) return context.skip(NEEDS)
  expect(await cutPower(disk, { seed: 1, cuts: 3 })).toMatchObject({ cuts: 3, problems: [] })
})

it('loses records that were acknowledged without fsync, which shows that the power cuts are effective', async (context) => {
  disk = CuttableDisk.make()
  if (disk === undefined) return context.skip(NEEDS)
  // A cut loses nothing if the node has just flushed. The run ends at the first one that does.
  const { problems } = await cutPower(disk, { seed: 1, cuts: 25, durability: 'replicated' })
  expect(problems).toContainEqual(expect.stringMatching(LOST_RECORD))
})
