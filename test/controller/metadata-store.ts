/** Storage for the entries of a metadata log. A single log owns the store and makes one call at a time. */
export interface MetadataStore {
  /**
   * Returns all entries from offset 0, without gaps. Throws `CORRUPT_LOG` if their integrity cannot be verified. Called before the first
   * `append`.
   */
  load(): Promise<Buffer[]>
  /**
   * Atomically appends entries at `offset`; they are durable when the promise resolves. After a rejection the outcome is unknown and the
   * store must not be used again.
   */
  append(offset: number, entries: readonly Buffer[]): Promise<void>
  /** Closes the store. May be called more than once. */
  close(): Promise<void>
}
