/** `tidemark serve`: runs one node. */
import type { Command } from 'commander'
import { addNodeOptions, loadFromFlags, type NodeFlags, nodeFlagsOf } from './node-options.ts'

export function addServe(program: Command): void {
  addNodeOptions(program.command('serve').description('run a node')).action(async (_flags: NodeFlags, command: Command) => {
    const { runNode } = await import('./run-node.ts')
    await runNode(await loadFromFlags(nodeFlagsOf(command)), () => {})
    // Exit explicitly: a connection attempt through a proxy cannot be cancelled and would keep the process alive until it times out.
    process.exit()
  })
}
