/** Headers and trailers for requests that a node forwards to another node on behalf of a client. */

/** Header that marks a forwarded call, so that the receiving node does not forward the call again. */
export const FORWARDED_HEADER = 'tidemark-forwarded'
/** Trailer of a call that changed the cluster metadata: the metadata version that includes the change. */
export const VERSION_TRAILER = 'tidemark-metadata-version'
/**
 * Header whose value proves that the sending node belongs to the cluster. A client that sends this header does not gain the identity of a
 * node.
 */
export const NODE_PROOF_HEADER = 'tidemark-node-proof'
/**
 * Header with the original client's address, which is used for authorization. Sent on forwarded HTTP requests, together with
 * `NODE_PROOF_HEADER`.
 */
export const FORWARDED_FOR_HEADER = 'tidemark-forwarded-for'
/** Identifies the original caller of a forwarded call. See `broker/access/forwarded-caller.ts`. */
export const CALLER_HEADER = 'tidemark-caller'
/**
 * Trailer of a failed call that reports whether the call may have taken effect (`failed` or `indeterminate`). Omitted if the node does not
 * know.
 */
export const OUTCOME_TRAILER = 'tidemark-outcome'
