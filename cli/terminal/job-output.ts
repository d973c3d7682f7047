/** Prints the output of a job or a run. */
import { isUint8Array } from 'node:util/types'
import type { OutputItem } from '../../client/index.ts'
import { printable } from '../../protocol/text/printable.ts'
import { refuse } from './exit-codes.ts'
import { jsonText, note, type OutputFormat, printOne, write } from './output.ts'

export const FROM_OPTION = ['--from <id>', 'continue after the item with this id, which `-o jsonl` prints'] as const

/** A table has a line for each chunk. The other formats have a line of JSON for each item. */
export async function printOutput(items: AsyncIterable<OutputItem>, format: OutputFormat): Promise<void> {
  for await (const item of items) {
    const result = item.type === 'end' && isUint8Array(item.result) ? { result: item.result.toString() } : {}
    if (format !== 'table') await printOne({ ...item, ...result }, 'jsonl')
    else if (item.type === 'retry') note(`retry: the earlier output${item.step === undefined ? '' : ` of step ${item.step}`} is void`)
    else if (item.type === 'chunk')
      await write(`${typeof item.value === 'string' ? printable(item.value, '\n').replace(/\n$/, '') : jsonText(item.value)}\n`)
    if (item.type === 'end' && item.state !== 'completed') refuse([item.state, item.reason].filter(Boolean).join(': '))
  }
}
