export { decodeWorkRequest, encodePeekedJobs, encodeWorkResponse } from '../queues/operations/work-codec.ts'
