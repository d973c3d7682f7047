/** Thrown by an executor that could not start the handler. The job is released without using an attempt. */
export class HandlerUnavailable extends Error {}
