import { expect, it } from 'vitest'
import { useNode } from './node.ts'

const { cli, json } = useNode()

it('sets, lists and deletes quotas, and keeps limits that are not specified', async () => {
  expect(await cli(['quota', 'set', '--for-user', 'ann', '--each-client', '--produce', '10MiB', '--consume', '1MiB'])).toMatchObject({
    code: 0,
  })
  expect(await cli(['quota', 'set', '--for-user', 'ann', '--each-client', '--consume', 'none'])).toMatchObject({ code: 0 })
  expect(await cli(['quota', 'set', '--client', 'app', '--consume', '5MB'])).toMatchObject({ stderr: 'client app: consume 5000000B/s\n' })
  expect((await cli(['quota', 'list'])).stdout).toMatch(/app +.*\nann +\* +10.*MiB\/s/)
  expect(await json('quota', 'list')).toEqual([
    { clientId: 'app', consumeBytes: 5_000_000 },
    { user: 'ann', clientId: '', produceBytes: 10 * 1024 ** 2 },
  ])
  const deleted = () => cli(['quota', 'delete', '--for-user', 'ann', '--each-client'])
  expect(await deleted()).toMatchObject({ code: 0, stderr: 'quota deleted: user ann, each client\n' })
  expect(await json('quota', 'list')).toHaveLength(1)
  expect(await deleted()).toMatchObject({ code: 0, stderr: expect.stringContaining('no such quota') })
})

it.each([
  [['set', '--produce', '1MiB'], 'no user or client specified'],
  [['set', '--client', 'app'], 'no limit specified'],
  [['delete', '--client', 'app', '--each-client'], 'nor --client with --each-client'],
  [['set', '--for-user', '', '--produce', '1MiB'], 'the name must not be empty'],
])('quota %j fails with a usage error', async (args, problem) => {
  const { code, stderr } = await cli(['quota', ...args])
  expect({ code, stderr }).toEqual({ code: 2, stderr: expect.stringContaining(problem) })
})
