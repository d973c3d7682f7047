/** A node on which creating the log of one topic blocks. */
import { afterEach, expect, it } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { memoryQuorum, startNode } from '../../../broker/node/server.ts'
import { connect } from '../../../client/index.ts'
import { nodeRuntime, silentLog } from '../../../runtime/node.ts'
import { MemoryFiles } from '../../../testing/memory-files.ts'
import { GroupCalls, TestMember } from '../group-support.ts'

class SlowFiles extends MemoryFiles {
  readonly begun = Promise.withResolvers<void>()
  readonly released = Promise.withResolvers<void>()

  override async makeDirectory(path: string): Promise<void> {
    if (path.includes('/slow-')) {
      this.begun.resolve()
      await this.released.promise
    }
    await super.makeDirectory(path)
  }
}

const open: (() => void | Promise<void>)[] = []
afterEach(async () => {
  for (const close of open.splice(0).reverse()) await close()
})

it('topics are created and grown, and the first group forms, while another topic is still being created', async () => {
  const files = new SlowFiles()
  const config = defaultNodeConfig({ dataDir: '/data', listen: [{ host: '127.0.0.1', port: 0 }], limits: { diskMinFreeBytes: 0 } })
  const node = await startNode(config, { ...nodeRuntime(silentLog), files }, { quorumStore: memoryQuorum() })
  const tm = await connect(`${node.host}:${node.port}`)
  const calls = new GroupCalls(() => [node])
  open.push(
    () => node.close(),
    () => tm.close(),
    () => calls.close(),
    () => files.released.resolve(),
  )
  const slow = tm.admin.createTopic('slow', { partitions: 1 })
  await files.begun.promise
  await tm.admin.createTopic('orders', { partitions: 1 })
  await tm.admin.growTopic('orders', 2)
  const member = new TestMember(calls, 'a')
  await member.beat()
  expect(member.names).toEqual(['orders-0', 'orders-1'])
  files.released.resolve()
  await slow
})
