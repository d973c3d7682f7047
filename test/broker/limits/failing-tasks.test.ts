import { beforeEach, expect, it } from 'vitest'
import { type Access, FULL_ACCESS } from '../../../broker/access/access.ts'
import { FailingTasks, SUBJECTS_MAX } from '../../../broker/limits/failing-tasks.ts'
import { healthWarnings } from '../../../broker/monitoring/background-tasks.ts'
import { TidemarkError } from '../../../protocol/errors.ts'

const TRANSIENT = new TidemarkError('NOT_LEADER')
const PERMANENT = new TidemarkError('CORRUPT_LOG', 'damaged')

let nowMs: number
let tasks: FailingTasks

beforeEach(() => {
  nowMs = 0
  tasks = new FailingTasks({ monotonic: () => nowMs }, 1000)
})

it('reports a retriable error only if an attempt after the grace period fails too', () => {
  tasks.failed('retention', { name: 'a-0' }, TRANSIENT)
  nowMs = 5000
  expect(tasks.list()).toEqual([])
  tasks.failed('retention', { name: 'a-0' }, TRANSIENT)
  expect(tasks.list()).toHaveLength(1)
  tasks.succeeded('retention', 'a-0')
  expect(tasks.list()).toEqual([])
})

it('restarts the grace period when a subject returns to the node', () => {
  let epoch = 1
  tasks.failed('retention', { name: 'a-0', isCurrent: () => epoch === 1 }, TRANSIENT)
  epoch = 3
  nowMs = 5000
  tasks.failed('retention', { name: 'a-0', isCurrent: () => epoch === 3 }, TRANSIENT)
  expect(tasks.list()).toEqual([])
})

it('bounds the subjects of each task separately', () => {
  for (let n = 0; n < 2 * SUBJECTS_MAX; n++) tasks.failed('retention', { name: `a-${n}` }, PERMANENT)
  tasks.failed('compaction', { name: 'a-0' }, PERMANENT)
  expect(tasks.list()).toHaveLength(SUBJECTS_MAX + 1)
})

it('warns only callers that may describe both the topic and the group', () => {
  tasks.failed('queue-timeouts', { name: 'queue crew of jobs-0', topic: 'jobs', group: 'crew' }, PERMANENT)
  const without = (denied: string): Access => ({ ...FULL_ACCESS, allows: (_operation, _type, name) => name !== denied })
  expect(healthWarnings(without('jobs'), { failingTasks: tasks })).toEqual([])
  expect(healthWarnings(without('crew'), { failingTasks: tasks })).toEqual([])
  expect(healthWarnings(without('other'), { failingTasks: tasks })).toEqual([
    { code: 'BACKGROUND_TASK_FAILING', message: 'the background task queue-timeouts for queue crew of jobs-0 is failing: damaged' },
  ])
})
