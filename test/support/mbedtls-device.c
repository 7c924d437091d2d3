/*
 * An MQTT 3.1.1 device on mbedTLS, which connects to 127.0.0.1. `mbedtls.ts` builds it, and describes its arguments,
 * which have the form name=value. It prints its result as JSON, and the reason for a failure on stderr.
 */
#include <mbedtls/ctr_drbg.h>
#include <mbedtls/entropy.h>
#include <mbedtls/error.h>
#include <mbedtls/net_sockets.h>
#include <mbedtls/ssl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { CONNECT = 0x10, PUBLISH = 0x30, PUBACK = 0x40, SUBSCRIBE = 0x82, DISCONNECT = 0xe0 };
enum { RECORD_HEADER_BYTES = 5 };

static char **arguments;
static mbedtls_ssl_context ssl;
static int connack = -1, messages, largest_record, saw_certificate, is_secure;
/* The body of the MQTT packet that is being read or written. */
static unsigned char body[1 << 17];
static size_t body_bytes;

static const char *option(const char *name, const char *fallback) {
  size_t length = strlen(name);
  for (char **each = arguments; *each; each++) {
    if (strncmp(*each, name, length) == 0 && (*each)[length] == '=') return *each + length + 1;
  }
  return fallback;
}

static void finish(const char *error) {
  const char *alpn = is_secure ? mbedtls_ssl_get_alpn_protocol(&ssl) : NULL;
  printf("{\"connack\":%d,\"messages\":%d,\"largestRecord\":%d,\"resumed\":%s,\"alpn\":\"%s\",\"cipher\":\"%s\"}\n",
         connack, messages, largest_record, is_secure && !saw_certificate ? "true" : "false", alpn ? alpn : "",
         is_secure ? mbedtls_ssl_get_ciphersuite(&ssl) : "");
  if (error) fputs(error, stderr);
  exit(0);
}

static int check(int result) {
  char text[512];
  if (result >= 0) return result;
  if (result == MBEDTLS_ERR_X509_CERT_VERIFY_FAILED) {
    mbedtls_x509_crt_verify_info(text, sizeof text, "", mbedtls_ssl_get_verify_result(&ssl));
  } else {
    mbedtls_strerror(result, text, sizeof text);
  }
  finish(text);
  return result;
}

/* A packaged mbedTLS has a fixed buffer of 16 KiB. This follows the record headers to fail as a smaller one would. */
static int receive(void *socket, unsigned char *bytes, size_t capacity) {
  static unsigned char header[RECORD_HEADER_BYTES];
  static int offset, record_bytes;
  int count = mbedtls_net_recv(socket, bytes, capacity);
  for (int i = 0; i < count; i++) {
    if (offset < RECORD_HEADER_BYTES) header[offset] = bytes[i];
    if (++offset == RECORD_HEADER_BYTES) {
      record_bytes = RECORD_HEADER_BYTES + (header[3] << 8 | header[4]);
      if (record_bytes > largest_record) largest_record = record_bytes;
      if (record_bytes > atoi(option("bufferBytes", "65540"))) finish("a record is larger than the buffer");
    }
    if (offset == record_bytes) offset = 0;
  }
  return count;
}

/* Only a full handshake has a certificate to verify. */
static int on_certificate(void *context, mbedtls_x509_crt *certificate, int depth, uint32_t *flags) {
  saw_certificate = 1;
  return 0;
}

static void configure(mbedtls_ssl_config *config) {
  static mbedtls_entropy_context entropy;
  static mbedtls_ctr_drbg_context random;
  static mbedtls_x509_crt ca, cert;
  static mbedtls_pk_context key;
  static const char *protocols[2];
  static int ciphers[2];
  mbedtls_entropy_init(&entropy);
  mbedtls_ctr_drbg_init(&random);
  check(mbedtls_ctr_drbg_seed(&random, mbedtls_entropy_func, &entropy, NULL, 0));
  mbedtls_ssl_config_init(config);
  check(mbedtls_ssl_config_defaults(config, MBEDTLS_SSL_IS_CLIENT, MBEDTLS_SSL_TRANSPORT_STREAM,
                                    MBEDTLS_SSL_PRESET_DEFAULT));
  mbedtls_ssl_conf_max_version(config, MBEDTLS_SSL_MAJOR_VERSION_3, MBEDTLS_SSL_MINOR_VERSION_3);
  mbedtls_ssl_conf_rng(config, mbedtls_ctr_drbg_random, &random);
  check(mbedtls_x509_crt_parse_file(&ca, option("ca", "")));
  mbedtls_ssl_conf_ca_chain(config, &ca, NULL);
  mbedtls_ssl_conf_verify(config, on_certificate, NULL);
  if (option("cert", NULL)) {
    check(mbedtls_x509_crt_parse_file(&cert, option("cert", "")));
#if MBEDTLS_VERSION_MAJOR >= 3
    check(mbedtls_pk_parse_keyfile(&key, option("key", ""), NULL, mbedtls_ctr_drbg_random, &random));
#else
    check(mbedtls_pk_parse_keyfile(&key, option("key", ""), NULL));
#endif
    check(mbedtls_ssl_conf_own_cert(config, &cert, &key));
  }
  if ((protocols[0] = option("alpn", NULL))) check(mbedtls_ssl_conf_alpn_protocols(config, protocols));
  if (option("cipher", NULL)) {
    if (!(ciphers[0] = mbedtls_ssl_get_ciphersuite_id(option("cipher", "")))) finish("unknown cipher");
    mbedtls_ssl_conf_ciphersuites(config, ciphers);
  }
  for (int code = MBEDTLS_SSL_MAX_FRAG_LEN_512; code <= MBEDTLS_SSL_MAX_FRAG_LEN_4096; code++) {
    if (256 << code == atoi(option("maxFragmentLength", "0"))) check(mbedtls_ssl_conf_max_frag_len(config, code));
  }
}

static void load_session(const char *path) {
  static mbedtls_ssl_session session;
  FILE *file = fopen(path, "rb");
  if (!file) return;
  check(mbedtls_ssl_session_load(&session, body, fread(body, 1, sizeof body, file)));
  check(mbedtls_ssl_set_session(&ssl, &session));
  fclose(file);
}

static void save_session(const char *path) {
  static mbedtls_ssl_session session;
  size_t length;
  check(mbedtls_ssl_get_session(&ssl, &session));
  check(mbedtls_ssl_session_save(&session, body, sizeof body, &length));
  FILE *file = fopen(path, "wb");
  if (!file || fwrite(body, 1, length, file) != length || fclose(file)) finish("cannot save the session");
}

static void put_uint16(size_t value) {
  body[body_bytes++] = value >> 8;
  body[body_bytes++] = value;
}

static void put_string(const char *text) {
  size_t length = strlen(text);
  if (length > 4096) finish("an argument is longer than 4096 bytes");
  put_uint16(length);
  memcpy(body + body_bytes, text, length);
  body_bytes += length;
}

static void send_packet(int first) {
  size_t header_bytes = body_bytes < 128 ? 2 : 3, total = header_bytes + body_bytes;
  unsigned char header[] = {first, body_bytes < 128 ? body_bytes : body_bytes | 128, body_bytes >> 7};
  memmove(body + header_bytes, body, body_bytes);
  memcpy(body, header, header_bytes);
  for (size_t sent = 0; sent < total;) sent += check(mbedtls_ssl_write(&ssl, body + sent, total - sent));
  body_bytes = 0;
}

static void read_exactly(unsigned char *bytes, size_t length) {
  for (size_t read = 0, count; read < length; read += count) {
    if (!(count = check(mbedtls_ssl_read(&ssl, bytes + read, length - read)))) finish("the connection was closed");
  }
}

/* Reads a packet into `body`, and returns its first byte. */
static int read_packet(void) {
  unsigned char first, digit = 128;
  size_t length = 0;
  read_exactly(&first, 1);
  for (int shift = 0; digit & 128 && shift < 28; shift += 7) {
    read_exactly(&digit, 1);
    length |= (size_t)(digit & 127) << shift;
  }
  if (length > sizeof body) finish("a packet is too large");
  read_exactly(body, length);
  return first;
}

static void log_in(void) {
  const char *user = option("user", NULL), *password = option("password", NULL);
  put_string("MQTT");
  body[body_bytes++] = 4;
  body[body_bytes++] = (user ? 128 : 0) | (password ? 64 : 0) | (option("persistent", NULL) ? 0 : 2);
  put_uint16(0);
  put_string(option("clientId", "mbedtls"));
  if (user) put_string(user);
  if (password) put_string(password);
  send_packet(CONNECT);
  read_packet();
  if ((connack = body[1])) finish("the CONNECT was refused");
}

static void receive_messages(void) {
  int awaits_suback = option("filter", NULL) != NULL;
  if (awaits_suback) {
    put_uint16(1);
    put_string(option("filter", ""));
    body[body_bytes++] = 1;
    send_packet(SUBSCRIBE);
  }
  while (awaits_suback || messages < atoi(option("messages", "0"))) {
    int first = read_packet();
    if ((first & 0xf0) != PUBLISH) {
      if (body[2] & 128) finish("the SUBSCRIBE was refused");
      awaits_suback = 0;
      continue;
    }
    messages++;
    if (!(first & 2)) continue;
    const unsigned char *id = body + 2 + (body[0] << 8 | body[1]);
    put_uint16(id[0] << 8 | id[1]);
    send_packet(PUBACK);
  }
}

int main(int count, char **values) {
  mbedtls_ssl_config config;
  mbedtls_net_context socket;
  arguments = values + 1;
  const char *session = option("sessionFile", NULL);
  signal(SIGPIPE, SIG_IGN);
  configure(&config);
  mbedtls_ssl_init(&ssl);
  check(mbedtls_ssl_setup(&ssl, &config));
  check(mbedtls_ssl_set_hostname(&ssl, option("serverName", "localhost")));
  if (session) load_session(session);
  check(mbedtls_net_connect(&socket, "127.0.0.1", option("port", ""), MBEDTLS_NET_PROTO_TCP));
  mbedtls_ssl_set_bio(&ssl, &socket, mbedtls_net_send, receive, NULL);
  check(mbedtls_ssl_handshake(&ssl));
  is_secure = 1;
  if (session) save_session(session);
  log_in();
  receive_messages();
  send_packet(DISCONNECT);
  /* The broker closes the connection once it has read everything. */
  while (mbedtls_ssl_read(&ssl, body, sizeof body) > 0) continue;
  finish(NULL);
}
