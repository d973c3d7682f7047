/**
 * `tidemark quorum …`: shows the quorum state of a controller that is stopped, and makes a new quorum of it when a majority of the
 * controllers is lost for good.
 */
import type { Command } from 'commander'
import type { StoppedController } from '../../broker/membership/stopped-controller.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Dial } from '../../protocol/grpc-dial.ts'
import { plural, wholeNumber } from '../terminal/arguments.ts'
import type { GlobalOptions } from '../connection/connect.ts'
import { note, printOne } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'
import { readTlsFiles, tlsFilesOf } from '../connection/tls-options.ts'

interface QuorumOptions extends GlobalOptions {
  readonly dataDir: string
}

/** How many names a message lists at most. */
const SHOWN_MAX = 10

export function addQuorum(program: Command): void {
  const quorum = program
    .command('quorum')
    .description('the quorum state of a stopped controller, and a new quorum from the one that is left')
  quorum
    .command('inspect')
    .description('how far a stopped controller is: the one with the highest last term, then the highest last entry, has the most')
    .requiredOption('--data-dir <directory>', 'of the node')
    .action((_flags: object, command: Command) => inspect(command.optsWithGlobals()))
  quorum
    .command('recover <node>')
    .description('when a majority of the controllers is lost for good: let this one, which is stopped, decide alone')
    .requiredOption('--data-dir <directory>', 'of the node')
    .action((node: string, _flags: object, command: Command) => recover(wholeNumber(node, 'the node'), command.optsWithGlobals()))
}

async function use<Result>({ dataDir }: QuorumOptions, work: (controller: StoppedController) => Promise<Result>): Promise<Result> {
  const [{ StoppedController }, { nodeFiles }] = await Promise.all([
    import('../../broker/membership/stopped-controller.ts'),
    import('../../runtime/node-files.ts'),
  ])
  return StoppedController.use(dataDir, { files: nodeFiles }, work)
}

function inspect(options: QuorumOptions): Promise<void> {
  return use(options, async ({ identity, state, quorum, partitions }) => {
    const { voters, lastTerm, lastIndex, image } = quorum
    await printOne(
      {
        node: identity.nodeId,
        clusterId: identity.clusterId,
        lastTerm,
        lastEntry: lastIndex,
        committedEntry: Math.max(state.hardState.commit, state.snapshot?.meta.index ?? 0),
        voters: listOf(voters.map(({ nodeId }) => nodeId)),
        metadataVersion: image.version,
        topics: image.topics.size,
        partitions: partitions.held,
        recoveries: state.generation,
      },
      options.output,
    )
  })
}

function recover(nodeId: number, options: QuorumOptions): Promise<void> {
  return use(options, async (controller) => {
    const { identity } = controller
    if (identity.nodeId !== nodeId)
      throw new TidemarkError('INVALID_REQUEST', `${options.dataDir} belongs to node ${identity.nodeId}, not to node ${nodeId}`)
    const { nodeClock } = await import('../../runtime/node.ts')
    const alive = await controller.checkLost({ clock: nodeClock }, await dialOf(options))
    tellCost(controller, alive)
    await confirm(`Make node ${nodeId} the only controller of cluster ${identity.clusterId}`, options)
    await controller.recover()
    note(
      `node ${nodeId} decides alone from its next start on. Start it; then start the other nodes with \`join\` and its address, those of the lost ones that come back too`,
    )
  })
}

/** Undefined: without TLS. */
async function dialOf(options: QuorumOptions): Promise<Dial | undefined> {
  const tls = readTlsFiles(tlsFilesOf(options))
  if (!tls) return undefined
  const [{ dialSecurely }, { securityOf, tlsClientOf }] = await Promise.all([
    import('../../protocol/grpc-dial.ts'),
    import('../../client/auth/tls.ts'),
  ])
  return dialSecurely(securityOf(tlsClientOf(tls)))
}

function tellCost({ identity: { nodeId }, quorum, others, partitions: { behind } }: StoppedController, alive: readonly number[]): void {
  const lost = listOf(others.map((voter) => voter.nodeId))
  note(
    `controllers ${lost} lose their votes. What they agreed on after entry ${quorum.lastIndex} of term ${quorum.lastTerm} is gone: topics, settings, who is in sync, and with that records that only they had`,
  )
  if (alive.length > 0)
    note(
      `controller ${listOf(alive)} still runs: it may know more than this one. Stop it, and compare both with \`tidemark quorum inspect\` first`,
    )
  if (behind.length > 0) {
    const more = behind.length > SHOWN_MAX ? ` and ${behind.length - SHOWN_MAX} more` : ''
    note(
      `${plural(behind.length, 'partition')} without a replica in sync on node ${nodeId}: ${behind.slice(0, SHOWN_MAX).join(', ')}${more}. Unless a node that has them comes back, they have no leader until \`tidemark cluster leaders elect --unclean\``,
    )
  }
}

function listOf(nodeIds: readonly number[]): string {
  return nodeIds.join(', ')
}
