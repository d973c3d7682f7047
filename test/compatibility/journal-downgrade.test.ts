/** Released versions replay the journal of this version, although they do not know its log ids. */
import { expect, it } from 'vitest'
import { journalFiles } from '../../log/journal/journal-replay.ts'
import { nodeFiles } from '../../runtime/node-files.ts'
import { usePlace, valuesIn } from '../faults/support.ts'
import { extractVersion } from './history.ts'

const place = usePlace()

it.for(['version-0.2.0', 'version-0.3.0'] as const)(
  '%s has exactly the records of a recreated topic after a crash',
  async (version, context) => {
    const directory = await place.directory()
    const sources = extractVersion(context, version)
    const node = await place.node(directory, ['--set', 'limits.journal_min_partitions=1'])
    await node.start()
    const tm = await place.connect(node.address)
    const kept = ['new 0', 'new 1', 'new 2']
    for (const values of [['old 0', 'old 1', 'old 2', 'old 3', 'old 4'], kept]) {
      if (values === kept) await tm.admin.deleteTopic('orders')
      await tm.admin.createTopic('orders', { partitions: 1 })
      const producer = tm.producer()
      for (const value of values) await producer.send('orders', { value })
    }
    await node.stop('SIGKILL')
    expect(await journalFiles(nodeFiles, directory)).not.toEqual([])

    node.sources = sources
    await node.start()
    expect(await valuesIn(await place.connect(node.address), 'orders')).toEqual(kept)
  },
)
