/** `tidemark table …`: read and write a compacted topic as a key-value table. */
import type { Command } from 'commander'

export function addTable(program: Command): void {
  program.command('table').description('read and write a compacted topic as a key-value table')
}
