/**
 * Thrown when an external service, such as a webhook, sends an unusable response. It does not count towards the circuit
 * breaker, because one client's input may have caused it, and that client must not lock out the others.
 */
export class InvalidPluginResponse extends Error {}
