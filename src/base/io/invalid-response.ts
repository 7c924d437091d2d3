/**
 * A backend responded, but with something that cannot be used. The response may depend on what one client sent, so this does not
 * count towards a circuit breaker: that client must not lock out the others.
 */
export class InvalidPluginResponse extends Error {}
