/** `tidemark route …`: manage routes, which copy matching records to another topic. */
import type { Command } from 'commander'

export function addRoute(program: Command): void {
  program.command('route').description('manage routes, which copy matching records to another topic')
}
