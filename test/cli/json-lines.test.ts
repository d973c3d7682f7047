import { expect, it } from 'vitest'
import { checkJsonLines, withoutBlankJsonLines } from '../../cli/records/json-lines.ts'
import { useNode } from './node.ts'

const { cli, node } = useNode()

async function* chunksOf(chunks: readonly (readonly string[])[]): AsyncGenerator<Buffer[]> {
  for (const lines of chunks) yield lines.map((line) => Buffer.from(line))
}

it.each([
  { chunks: [[''], [' ', '{"a":1}', ''], ['\t', '[2]']], kept: ['{"a":1}', '[2]'] },
  { chunks: [[''], ['text', '', '{"a":1}']], kept: ['', 'text', '', '{"a":1}'] },
  { chunks: [['[INFO] started', '']], kept: ['[INFO] started', ''] },
  { chunks: [[''], [' ']], kept: ['', ' '] },
])('the lines $chunks produce the records $kept', async ({ chunks, kept }) => {
  let skipped = 0
  const lines = await Array.fromAsync(withoutBlankJsonLines(chunksOf(chunks), (count) => (skipped += count)))
  expect(lines.flat().map(String)).toEqual(kept)
  expect(skipped).toBe(chunks.flat().length - kept.length)
})

it('yields no line of indented JSON, even if the lines arrive one by one', async () => {
  const check = (...chunks: string[][]) => checkJsonLines(chunksOf(chunks), 'the input', false)
  await expect(check([''], ['{'], [''], ['  "a": 1']).next()).rejects.toThrow('indented JSON')
  expect((await Array.fromAsync(check(['{'], ['']))).flat().map(String)).toEqual(['{', ''])
  expect((await Array.fromAsync(check(['[INFO] a'], ['{'], ['b']))).flat()).toHaveLength(3)
})

it('produce reports skipped lines and stray carriage returns, and keeps blank lines as tombstones', async () => {
  await (await node().connect()).admin.createTopic('lines')
  expect((await cli(['produce', 'lines'], '{"a":1}\r\r{"a":2}\r')).stderr).toMatch(/^1 blank line skipped.*\n2 records sent/)
  expect((await cli(['produce', 'lines', '-k', 'k', '-Z'], '{"a":1}\n\nb\rc\n')).stderr).toMatch(/carriage return.*\n3 records sent/)
})
