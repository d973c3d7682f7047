/** Runs the single-node examples of docs/archive.md in order against a fresh `tidemark dev`. */
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { ROOT, Terminal } from './terminal.ts'

it.skipIf(process.platform === 'win32')('the examples of docs/archive.md work', async () => {
  const [terminal, archive] = [new Terminal(), await mkdtemp(join(tmpdir(), 'tidemark-archive-'))]
  onTestFinished(() => terminal.close().then(() => rm(archive, { recursive: true })))
  const page = await readFile(join(ROOT, 'docs/archive.md'), 'utf8')
  const [dev = '', ...examples] = Array.from(page.matchAll(/^```sh\n(.*?)\n```$/gms), ([, code = '']) => code)
  const [address = ''] = await terminal.startDev(1, dev.replace('./tidemark dev', '').replace('/tmp/tidemark-archive', archive))
  let output = ''
  for (const code of examples) output += await terminal.run({ language: 'sh', code }, address)
  expect(output).toMatch(/^one\ntwo$/m)
  expect(await terminal.run({ language: 'sh', code: './tidemark topic list' }, address)).toContain('orders-monday')
})
