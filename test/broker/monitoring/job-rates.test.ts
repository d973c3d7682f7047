/** Jobs per minute, derived from the totals of queue partitions. */
import { expect, it } from 'vitest'
import { JobRates } from '../../../broker/monitoring/job-rates.ts'

it.for([
  { name: 'counts the last minute', totals: [[0], [5], [7], [7], [7]], expected: [0, 5, 7, 2, 0] },
  { name: 'does not count the earlier jobs of a partition that has moved here', totals: [[0], [1, 900], [1, 902]], expected: [0, null, 3] },
  { name: 'starts again after a reset', totals: [[0], [50], [50], [3]], expected: [0, 50, 50, 3] },
])('$name', ({ totals, expected }) => {
  const rates = new JobRates()
  for (const [at, counts] of totals.entries()) {
    const partitions = counts.map((completed, partition) => ({ topicId: 't', partition, totals: { completed, failed: 0 } }))
    rates.sample(1000 + at, new Map([['q', partitions]]))
  }
  expect(rates.curveOf('q', 1010)).toMatchObject({ completed: expected, failed: expected.map(() => 0) })
})
