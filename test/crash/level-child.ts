/**
 * Runs a workload on a quorum store (a controller's Raft storage) in a child process, under strace. After each acknowledged save, the
 * expected state is written to a file, so that it appears in the trace in order with the store's system calls.
 */
import { openSync, writeSync } from 'node:fs'
import { openLevelRaftStore } from '../../controller/quorum/level-raft-store.ts'
import { nodeFiles } from '../../runtime/node-files.ts'
import { streamOf } from '../support/random.ts'
import { QuorumAtWork } from './quorum-at-work.ts'

const [path, notes, seed, sessions, steps] = process.argv.slice(2) as [string, string, string, string, string]
const note = openSync(notes, 'a')
const work = new QuorumAtWork(streamOf(Number(seed), 'quorum'))
for (let session = 0; session < Number(sessions); session++) {
  const store = await openLevelRaftStore(path, nodeFiles)
  await store.load()
  for (let step = 0; step < Number(steps); step++) {
    await work.step(store)
    writeSync(note, `${work.text}\n`)
  }
  await store.close()
}
