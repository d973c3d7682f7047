import { expect, it } from 'vitest'
import { useNode } from './node.ts'

const { cli, json, node } = useNode()

it('produce fails at the backlog limit, and queue stats shows the backlog and the expected wait', async () => {
  await cli(['topic', 'create', 'jobs', '--partitions', '1', '-c', 'backlog.max.records=3'])
  const { code, stderr } = await cli(['produce', 'jobs', '--delivery-timeout', '2s'], 'a\nb\nc\nd\n')
  expect(code).not.toBe(0)
  expect(stderr).toContain('jobs-0 has a backlog of 3 records, and backlog.max.records is 3')
  const tm = await node().connect()
  const stats = ['queue', 'stats', 'jobs', '-g', 'g']
  for await (const job of tm.queue('jobs', { group: 'g', start: 'earliest' }).receive({ max: 1 })) {
    expect((await cli([...stats, '-o', 'table'])).stdout).toMatch(/expected.wait.*3\/3\s+unknown/is)
    await job.ack()
    break
  }
  expect(await json(...stats)).toMatchObject([{ backlog: 2, backlogLimit: 3, expectedWaitMs: expect.any(Number) }])
})
