/** The owners of webhooks, routes and dead-letter targets: the principals whose permissions they run with. Pure. */

export interface Owned {
  /** The owner's principal, with a prefix if the user has been deleted. */
  readonly owner: string
  /** The IP address that the owner connected from. */
  readonly ownerHost: string
}

/** Prefix added to `owner` when that user is deleted. A separate field would not work, because older versions drop unknown fields. */
const DELETED = 'Deleted:'

/** Returns the principal of the owner if that user is deleted. */
export function deletedOwnerOf({ owner }: Owned): string | undefined {
  return owner.startsWith(DELETED) ? owner.slice(DELETED.length) : undefined
}

/** Returns the entries of the deleted principals, with marked owners. The mark outlasts a new user with the same name. */
export function markOwners<Entry extends Owned>(entries: Iterable<Entry>, deleted: ReadonlySet<string>): Entry[] {
  return [...entries].filter(({ owner }) => deleted.has(owner)).map((entry) => ({ ...entry, owner: DELETED + entry.owner }))
}
