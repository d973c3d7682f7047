/** The headers that name the partition from which a record was derived. */

/** `TOPIC/PARTITION/OFFSET` of a copy's original. */
export const ROUTE_ORIGIN_HEADER = 'tidemark-route-origin'

/** `GROUP/PARTITION` of the processor that has sent a record. */
export const PROCESSOR_ORIGIN_HEADER = 'tidemark-processor-origin'
