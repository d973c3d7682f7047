/** Runs the single-node examples of the archive in order against a fresh `tidemark dev`. */
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { ROOT, Terminal } from './terminal.ts'

const PAGES = ['docs/operations/backup-and-restore.md', 'docs/operations/tiered-storage.md']

it.skipIf(process.platform === 'win32')('the examples of backup and tiered storage work', async () => {
  const [terminal, archive] = [new Terminal(), await mkdtemp(join(tmpdir(), 'tidemark-archive-'))]
  onTestFinished(() => terminal.close().then(() => rm(archive, { recursive: true })))
  const pages = await Promise.all(PAGES.map((page) => readFile(join(ROOT, page), 'utf8')))
  const [dev = '', ...examples] = Array.from(pages.join('').matchAll(/^```sh\n(.*?)\n```$/gms), ([, code = '']) => code)
  const [address = ''] = await terminal.startDev(1, dev.replace('./tidemark dev', '').replace('/tmp/tidemark-archive', archive))
  let output = ''
  for (const code of examples) output += await terminal.run({ language: 'sh', code }, address)
  expect(output).toMatch(/^one\ntwo$/m)
  expect(await terminal.run({ language: 'sh', code: './tidemark topic list' }, address)).toContain('orders-monday')
})
