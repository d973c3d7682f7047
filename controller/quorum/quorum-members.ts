/**
 * The address and data directory id of each quorum member.
 *
 * A controller's votes are stored in its data directory. A controller that returns with an empty disk has lost them and could vote twice,
 * so its messages are rejected until it is removed from the quorum and added again.
 */
import { voterOf } from './quorum-codec.ts'
import type { ConfChange } from '../raft/messages.ts'
import type { QuorumVoter } from '../requests/requests.ts'

export class QuorumMembers {
  readonly #members = new Map<number, QuorumVoter>()
  readonly #contacts: ReadonlyMap<number, QuorumVoter>
  #changedIndex = 0

  /**
   * `contacts` holds the configured controller addresses, used for controllers that the log does not list yet or lists with an outdated
   * address.
   */
  constructor(contacts: readonly QuorumVoter[]) {
    this.#contacts = new Map(contacts.map((contact) => [contact.nodeId, { ...contact, directoryId: '' }]))
  }

  get(nodeId: number): QuorumVoter | undefined {
    return this.#members.get(nodeId) ?? this.#contacts.get(nodeId)
  }

  /** Returns the controller's configured address, if there is one. */
  configuredAddress(nodeId: number): Pick<QuorumVoter, 'host' | 'port'> | undefined {
    const contact = this.#contacts.get(nodeId)
    return contact && { host: contact.host, port: contact.port }
  }

  describe(nodeIds: readonly number[]): QuorumVoter[] {
    return nodeIds.map((nodeId) => this.get(nodeId) ?? { nodeId, directoryId: '', host: '', port: 0 })
  }

  /** Returns the member's directory id, or an empty string if `nodeId` is not a known member. */
  directoryOf(nodeId: number): string {
    return this.#members.get(nodeId)?.directoryId ?? ''
  }

  /**
   * Whether to accept messages from `nodeId` with this directory id. Unknown senders are accepted, because this node may not yet have
   * received the log entry that added them to the quorum.
   */
  admits(nodeId: number, directoryId: string): boolean {
    const known = this.directoryOf(nodeId)
    return known === '' || known === directoryId
  }

  /** The index of the last membership change, or of a snapshot that may include it. */
  get changedIndex(): number {
    return this.#changedIndex
  }

  /** Replaces the members with those of the snapshot at `index`. */
  replaceAll(members: readonly QuorumVoter[], index = 0): void {
    this.#changedIndex = index
    this.#members.clear()
    for (const member of members) this.#members.set(member.nodeId, member)
  }

  apply(change: ConfChange, index: number): void {
    this.#changedIndex = index
    if (change.type === 'remove') this.#members.delete(change.nodeId)
    else this.#members.set(change.nodeId, voterOf(change))
  }
}
