/** The headers of a request that one node forwards to another for a client. */

/** Header that marks a forwarded call. It is not forwarded again. */
export const FORWARDED_HEADER = 'tidemark-forwarded'
/** Trailer of a call that changed the metadata of the cluster: the version that has the change. */
export const VERSION_TRAILER = 'tidemark-metadata-version'
/** With a request of a node: the proof that it belongs to the cluster. A client that sends one is no node all the same. */
export const NODE_PROOF_HEADER = 'tidemark-node-proof'
/** With that proof, over HTTP: the address of the client, whose rights count. */
export const FORWARDED_FOR_HEADER = 'tidemark-forwarded-for'
/** With a forwarded call: on whose behalf it is made. See `broker/access/forwarded-caller.ts`. */
export const CALLER_HEADER = 'tidemark-caller'
/** Trailer of a failed call: its `outcome`, if the node knows it. */
export const OUTCOME_TRAILER = 'tidemark-outcome'
