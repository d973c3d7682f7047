/**
 * Makes a fixture with a journal from the current code: `node scripts/run.mjs test/compatibility/make-journal.ts <directory>`.
 *
 * A topic is deleted and created again, so that the journal has barriers. The node is killed while its newest records are only journaled.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { connect } from '../../client/index.ts'
import { freePort, NodeProcess } from '../support/node-process.ts'
import { packFixture } from './pack-fixture.ts'

const [target] = process.argv.slice(2).map((path) => resolve(path))
if (target === undefined) throw new Error('give the directory of the fixture')

const work = mkdtempSync(join(tmpdir(), 'tidemark-fixture-'))
const node = new NodeProcess(await freePort(), join(work, 'node-1'), [], { TIDEMARK_LIMITS_JOURNAL_MIN_PARTITIONS: '1' })
try {
  await node.start()
  const tm = await connect(node.address)
  let contents: string[] = []
  for (const label of ['deleted', 'kept']) {
    if (label === 'kept') await tm.admin.deleteTopic('orders')
    await tm.admin.createTopic('orders', { partitions: 8 })
    contents = Array.from({ length: label === 'kept' ? 200 : 400 }, (_, at) => `${label} ${at}`)
    const producer = tm.producer({ batchBytes: 16 * 1024 })
    for (const value of contents) await producer.send('orders', { key: value, value })
  }
  await node.stop('SIGKILL')
  await tm.close()
  packFixture(work, target, contents)
} finally {
  await node.stop('SIGKILL')
  rmSync(work, { recursive: true, force: true })
}
