/** Headers and trailers for requests that a node forwards to another node on behalf of a client. */

/** Header that marks a forwarded call. It is not forwarded again. */
export const FORWARDED_HEADER = 'tidemark-forwarded'
/** Trailer of a call that changed the cluster metadata: the metadata version that includes the change. */
export const VERSION_TRAILER = 'tidemark-metadata-version'
/** Proves that the sending node belongs to the cluster. Sending this header does not give a client the identity of a node. */
export const NODE_PROOF_HEADER = 'tidemark-node-proof'
/** On forwarded HTTP requests, together with the node proof: the client's address, which is used for authorization. */
export const FORWARDED_FOR_HEADER = 'tidemark-forwarded-for'
/** Identifies the original caller of a forwarded call. See `broker/access/forwarded-caller.ts`. */
export const CALLER_HEADER = 'tidemark-caller'
/** Trailer of a failed call: its `outcome`, if the node knows it. */
export const OUTCOME_TRAILER = 'tidemark-outcome'
