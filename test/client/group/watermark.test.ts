import { fc } from '../../support/properties.ts'
import { expect, it } from 'vitest'
import { type WorkRange, Watermark } from '../../../client/group/watermark.ts'

const piece = (nextOffset: number): WorkRange => ({ nextOffset, leaderEpoch: nextOffset, isFinished: false, state: 'planned' })

it('the watermark stays below the first unfinished range, in any completion order', async () => {
  await fc.assert(
    fc.property(fc.array(fc.integer({ min: 0, max: 1000 }), { maxLength: 60 }), fc.integer({ min: 0, max: 100 }), (choices, start) => {
      const watermark = new Watermark(start)
      const pieces: WorkRange[] = []
      for (const choice of choices) {
        const open = pieces.filter(({ isFinished }) => !isFinished)
        const chosen = open[choice % Math.max(1, open.length)]
        if (choice % 2 === 0 || chosen === undefined) {
          pieces.push(piece((pieces.at(-1)?.nextOffset ?? start) + 1 + (choice % 3)))
          watermark.add(pieces.at(-1) as WorkRange)
        } else watermark.finish(chosen)
        const firstOpen = pieces.findIndex(({ isFinished }) => !isFinished)
        const last = pieces[(firstOpen < 0 ? pieces.length : firstOpen) - 1]
        expect([watermark.low, watermark.leaderEpoch]).toEqual([last?.nextOffset ?? start, last?.leaderEpoch ?? -1])
      }
    }),
  )
})
