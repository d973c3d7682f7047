/**
 * The interface of the network between the processes of a run. `proxy-network.ts` implements it without privileges, and `namespaces.ts` at
 * packet level as root.
 */

/** Where a process runs and how it connects to the others. */
export interface Place {
  /** The address for a node to listen on. */
  readonly host: string
  readonly environment: Readonly<Record<string, string>>
  /** A wrapper command for starting the process, or empty. */
  readonly through: readonly string[]
}

/** A fault to apply to an established connection: reset it, leave it half open, or reset it after a number of bytes. */
export type Hit = 'reset' | 'half-open' | { readonly cutAfterBytes: number }

/** Faults of individual packets and of network devices. Shares range from 0 to 1. */
export interface Packets {
  /** Drops a share of the packets to and from these processes. */
  lose(names: readonly string[], share: number): void
  /** Duplicates a share of all packets. */
  double(share: number): void
  /** Flips a bit in a share of the packets to these processes. */
  corrupt(names: readonly string[], share: number): void
  /** Takes the network devices of these processes down. */
  unplug(names: readonly string[]): void
}

export interface Network {
  /** Unsupported kinds of faults, with the reason for each. */
  readonly skips: ReadonlyMap<string, string>
  /** Packet-level faults. Undefined if the network can inject faults only at connection level. */
  readonly packets: Packets | undefined
  /** Adds a process to the network. */
  place(name: string): Promise<Place>
  /** Registers the port of a node. Must be called before any process connects to it. */
  listens(node: string, port: number): void
  /**
   * Cuts the links from each process in `from` to each in `to`, in that direction only. Returns the number of links that were not already
   * cut.
   */
  cut(from: readonly string[], to: readonly string[]): number
  /** Drops the traffic of the connections that `clients` open to a node. The node's own connections still work. Only the proxy can do this. */
  drop?(clients: readonly string[], node: string): void
  /** Slows all links in both directions. */
  slow(delayMs: number, bytesPerSecond: number): void
  /** Applies a fault to the picked connections, and returns their number. */
  each(what: Hit, isPicked: () => boolean): number
  /** Ends all cuts, delays and losses. Half-open connections stay half open until one end detects it. */
  heal(): void
  /** Returns those of the processes that have sent no traffic through this network. */
  silent(names: readonly string[]): readonly string[]
  /** Closes the network. Namespaces and devices are removed synchronously, so this can be called from an exit handler. */
  close(): Promise<void>
}
