/**
 * `tidemark quorum`: inspects the Raft state of a stopped controller, and rebuilds the quorum from it after a majority of the controllers
 * is permanently lost.
 */
import type { Command } from 'commander'
import type { StoppedController } from '../../broker/membership/stopped-controller.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Dial } from '../../protocol/grpc/grpc-dial.ts'
import { plural, wholeNumber } from '../terminal/arguments.ts'
import type { GlobalOptions } from '../connection/connect.ts'
import { note, printOne } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'
import { readTlsFiles, tlsFilesOf } from '../connection/tls-options.ts'

interface QuorumOptions extends GlobalOptions {
  readonly dataDir: string
}

/** Maximum number of partitions listed in a message. */
const SHOWN_MAX = 10

export function addQuorum(program: Command): void {
  const quorum = program.command('quorum').description('inspect a stopped controller, or recover a lost quorum from it')
  quorum
    .command('inspect')
    .description(
      'show the Raft state of a stopped controller; the most up-to-date one has the highest last term, then the highest last entry',
    )
    .requiredOption('--data-dir <directory>', "the controller's data directory")
    .action((_flags: object, command: Command) => inspect(command.optsWithGlobals()))
  quorum
    .command('recover <node>')
    .description('make this stopped controller the only voter, after a majority of the controllers is permanently lost')
    .requiredOption('--data-dir <directory>', "the controller's data directory")
    .action((node: string, _flags: object, command: Command) => recover(wholeNumber(node, 'the node id'), command.optsWithGlobals()))
}

async function withStoppedController<Result>(
  { dataDir }: QuorumOptions,
  work: (controller: StoppedController) => Promise<Result>,
): Promise<Result> {
  const [{ StoppedController }, { nodeFiles }] = await Promise.all([
    import('../../broker/membership/stopped-controller.ts'),
    import('../../runtime/node-files.ts'),
  ])
  return StoppedController.use(dataDir, { files: nodeFiles }, work)
}

function inspect(options: QuorumOptions): Promise<void> {
  return withStoppedController(options, async ({ identity, state, quorum, partitions }) => {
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
  return withStoppedController(options, async (controller) => {
    const { identity } = controller
    if (identity.nodeId !== nodeId)
      throw new TidemarkError('INVALID_REQUEST', `${options.dataDir} belongs to node ${identity.nodeId}, not to node ${nodeId}`)
    const { nodeClock } = await import('../../runtime/node.ts')
    const alive = await controller.checkLost({ clock: nodeClock }, await dialOf(options))
    warnAboutDataLoss(controller, alive)
    await confirm(`Make node ${nodeId} the only controller of cluster ${identity.clusterId}`, options)
    await controller.recover()
    note(
      `node ${nodeId} will be the only voter when it next starts. Start it, then start the other nodes, including lost nodes that return, with \`join\` set to its address`,
    )
  })
}

/** Returns the function that opens TLS connections to the other controllers, or undefined if TLS is off. */
async function dialOf(options: QuorumOptions): Promise<Dial | undefined> {
  const tls = readTlsFiles(tlsFilesOf(options))
  if (!tls) return undefined
  const [{ dialSecurely }, { securityOf, tlsClientOf }] = await Promise.all([
    import('../../protocol/grpc/grpc-dial.ts'),
    import('../../client/auth/tls.ts'),
  ])
  return dialSecurely(securityOf(tlsClientOf(tls)))
}

function warnAboutDataLoss(
  { identity: { nodeId }, quorum, others, partitions: { behind } }: StoppedController,
  alive: readonly number[],
): void {
  const lost = listOf(others.map((voter) => voter.nodeId))
  note(
    `controllers ${lost} will be removed from the quorum. Metadata that they committed after entry ${quorum.lastIndex} of term ${quorum.lastTerm} will be lost: topics, settings and ISR changes, along with records that only those nodes had`,
  )
  if (alive.length > 0)
    note(
      `controller ${listOf(alive)} is still running and may have newer metadata. Stop it and compare the controllers with \`tidemark quorum inspect\` first`,
    )
  if (behind.length > 0) {
    const more = behind.length > SHOWN_MAX ? ` and ${behind.length - SHOWN_MAX} more` : ''
    note(
      `${plural(behind.length, 'partition')} without an in-sync replica on node ${nodeId}: ${behind.slice(0, SHOWN_MAX).join(', ')}${more}. These stay offline until an in-sync replica returns or you run \`tidemark cluster leaders elect --unclean\``,
    )
  }
}

function listOf(nodeIds: readonly number[]): string {
  return nodeIds.join(', ')
}
