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

/** Marks owners as deleted (true) or removes the mark (false), and returns the entries that change. `isDeleted` is keyed by principal. */
export function markOwners<Entry extends Owned>(entries: Iterable<Entry>, isDeleted: ReadonlyMap<string, boolean>): Entry[] {
  return [...entries].flatMap((entry) => {
    const principal = deletedOwnerOf(entry) ?? entry.owner
    const owner = isDeleted.get(principal) ? `${DELETED}${principal}` : principal
    return !isDeleted.has(principal) || owner === entry.owner ? [] : [{ ...entry, owner }]
  })
}
