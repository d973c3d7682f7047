import { expect, it } from 'vitest'
import type { GroupCoordinator } from '../../../broker/groups/coordinator.ts'
import { LazyCoordinator } from '../../../broker/coordinator/lazy-coordinator.ts'

it('a coordinator that failed to load is loaded again on the next request', async () => {
  const coordinator = {} as GroupCoordinator
  let failure: Error | undefined = new Error('the files of another version are in their place')
  const groups = new LazyCoordinator(async () => {
    if (failure !== undefined) throw failure
    return coordinator
  })
  await expect(groups.load()).rejects.toBe(failure)
  failure = undefined
  expect(await groups.load()).toBe(coordinator)
})
