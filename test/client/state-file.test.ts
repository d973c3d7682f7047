/** A processor's state file behaves like a map, wherever it keeps an update. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { type Entry, StateFile } from '../../client/processor/state-file.ts'
import * as files from '../../runtime/node-sqlite.ts'
import { chanceOf } from '../support/random.ts'

const LIMITS = { fileBytes: 0, count: 8, entryBytes: 20 }

it.each([1, 2, 3])('returns the last bytes of each entry, and discards what is not committed, with seed %i', (seed) => {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-state-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const path = join(directory, '0.sqlite')
  const random = chanceOf(seed)
  const below = (count: number): number => Math.floor(random() * count)
  let file = StateFile.open(files, path, LIMITS)
  let [model, committed] = [new Map<string, Entry>(), new Map<string, Entry>()]
  for (let step = 0; step < 2000; step++) {
    const [id, bytes, choice] = [`k${below(40)}`, Buffer.alloc(below(22), step), below(200)]
    const old = model.get(id)
    if (choice === 0) {
      file.clear()
      model.clear()
    } else if (choice < 3) {
      file.close()
      file = StateFile.open(files, path, LIMITS)
      model = new Map(committed)
    } else if (choice < 15) {
      file.commit()
      committed = new Map(model)
    } else if (choice < 25) {
      file.put(id, null, null)
      model.delete(id)
    } else if (choice < 40 || old === undefined) {
      const dueMs = random() < 0.5 ? null : below(5)
      file.put(id, dueMs, bytes)
      model.set(id, { id, dueMs, bytes })
    } else {
      file.update(id, bytes)
      model.set(id, { ...old, bytes })
    }
    const all = [...model.values()].sort((a, b) => (a.id < b.id ? -1 : 1))
    expect(file.get(id)).toEqual(model.get(id))
    expect(file.firstDue()).toEqual(all.filter(({ dueMs }) => dueMs !== null).sort((a, b) => a.dueMs! - b.dueMs!)[0])
    if (choice < 15) expect(file.range('k', 'l', -1)).toEqual(all)
  }
  for (const id of model.keys()) file.update(id, Buffer.alloc(1))
  file.commit()
  file.close()
  using db = files.open(path)
  expect(db.prepare('SELECT id FROM updates').all()).toHaveLength(Math.min(model.size, LIMITS.count))
})
