"""The rule that finds secrets, and the placeholders that replace them."""

import json
import shlex

import pytest

from harness import Spec
from harness.errors import EnvironmentFailed, UsageError, redacting_errors
from harness.history.server_logs.crash_reports import MAX_QUOTE_CHARS, find_crashes
from harness.inputs.known_secrets import forget, learn, redact, redact_evidence
from harness.inputs.redaction import Redactor
from harness.inputs.secret_rule import is_secret_name, received_forms, secrets_in_environment
from harness.inputs.stored_secrets import SecretHider, exporting, is_template, restore, with_secrets
from harness.nemesis.user_command import parse_command
from tests.support.exploration import amount, random_for

SETTINGS = [
    ("user", "alice on >@ ~* +@all"),
    ("USER", 'alice on ">@" #0123abcd'),
    ("rename-command", "FLUSHALL @"),
    ("tls-key-file-pass", "@"),
    ("DB_PASSWORD", "@"),
    ("DATABASE_URL", "postgres://app:@@db/shop"),
    ("DSN", "host=db password=@ user=app"),
    ("loadmodule", "module.so --api-key @"),
    ("STRIPE_KEY", "@"),
    ("REDIS_PW", "@"),
    ("JWT_KEY", "@"),
    ("RAILS_MASTER_KEY", "@"),
    ("SETTINGS", '{"db":{"host":"db","password":"@"},"retries":3}'),
    ("SETTINGS", "{'apiKey' : '@'}"),
    ("SETTINGS", '{"auth": ["@"]}'),
    ("SETTINGS", '{"credentials": {"user": "app", "password": "@"}}'),
    ("SETTINGS", '{"credentials": {"user": "app", "key": "@"}}'),
    ("SETTINGS", '{"REDIS_AUTH": {"default": "@"}}'),
    ("SETTINGS", '["redis-cli", "-h", "[::1]", "-a", "@"]'),
    ("SETTINGS", '{"command": ["redis-cli"], "args": ["-a", "@"]}'),
    ("SETTINGS", '{"Redis:Password": "@"}'),
    ("SETTINGS", '{"Pwd": "@"}'),
    ("SETTINGS", '{"passwords": {"app": "@"}}'),
    ("SETTINGS", '{"args": ["redis-server", "--requirepass", "@"]}'),
    ("SETTINGS", '[{"value": "@", "name": "DB_PASSWORD"}]'),
    ("SETTINGS", '[{"name": "DB_PASSWORD", "value": "@"}]'),
    ("SETTINGS", r'{"url": "redis:\/\/:@@db\/1"}'),
]
COMMANDS = [
    r'./app --settings "{\"password\": \"@\"}"',
    "redis-cli -h db -a @ client pause 100",
    "sh -c \"valkey-cli -a '@' ping\"",
    "PGPASSWORD=@ psql -c 'select 1'",
    "./app --token=@ --verbose",
    './app --db-password "@"',
    "redis-cli -u redis://@@db ping",
    "redis-cli config set requirepass @",
    "curl -H 'Authorization: Bearer @' db",
    "curl -H 'Authorization: Basic @' db",
    "curl -H 'X-Api-Key: @' db",
    "curl -s -u app:@ db",
    "curl --user 'app:@' db",
    "etcdctl --user=root:@ get a",
    "sshpass -p @ ssh db true",
    "mysql -u app -p@ shop",
    "docker login -u app -p @",
]


def filled(template, secret):
    return template.replace("@", secret, 1)


@pytest.mark.parametrize(
    "name",
    [
        "requirepass",
        "masterauth",
        "PGPASSWORD",
        "dbPassword",
        "DB_PASS",
        "MYSQL_PWD",
        "AWS_SECRET_ACCESS_KEY",
        "SECRET_KEY_BASE",
        "GITHUB_TOKEN",
        "api_key",
        "REDISCLI_AUTH",
        "DB_PASSWORD_2",
        "hash-seed",
    ],
)
def test_secret_names(name):
    assert is_secret_name(name)


@pytest.mark.parametrize(
    "name",
    [
        "PWD",
        "OLDPWD",
        "BYPASS_CACHE",
        "TOKEN_TTL",
        "MAX_TOKENS",
        "AUTHOR",
        "SSH_AUTH_SOCK",
        "tls-auth-clients",
        "tls-key-file",
        "password-file",
        "application-must-pass",
        "--no-auth-warning",
        "maxmemory",
    ],
)
def test_other_names(name):
    assert not is_secret_name(name)


@pytest.mark.parametrize(
    "command",
    [
        'redis-cli -a "$HARNESS_PASSWORD" --no-auth-warning client pause 100',
        "./app --password $(cat file) --token={password} --auth --verbose",
        "ls -a /tmp; curl http://db:8080/stop; ssh root@db true",
        "redis-cli -u redis://app:${REDIS_PASSWORD}@db",
        'curl -u "app:$PASSWORD" db; curl -u app:${PASSWORD} db; sshpass -e ssh -p 2222 db',
        "./app --auth basic --token-rate 5000 --queue-key jobs:high --cache-key user-profile-2",
        "./app --id 3f2b8c1e-9d4a-4e7b-8a6c-2f1e0d9c8b7a",
        "./app --commit 9fceb02d0ae598e95dc970b74767f19372d61af8",
        "docker run --user app:staff -p 6379:6379 task-runner-for-the-nightly-jobs",
    ],
)
def test_a_reference_to_a_secret_stays(command):
    assert SecretHider().command("fault", command) == command


def test_any_secret_is_hidden_once_and_restored():
    rng = random_for("secrets")
    for _ in range(amount(30, 3000)):
        forget()
        hider, secrets = SecretHider(), []

        def new_secret(secrets=secrets):
            secrets.append("Zq" + "".join(rng.choices("abcXYZ019+/=%.,_-!#*ä", k=8)))
            return secrets[-1]

        words = []
        for name, template in SETTINGS:
            flag = rng.choice(["--option", "--application-variable", "--env-option"])
            value = f"{name}={filled(template, new_secret())}"
            words += rng.choice([[flag, value], [f"{flag}={value}"]])
        for template in COMMANDS:
            command = filled(template, new_secret())
            words += rng.choice(
                [
                    ["--application", command],
                    [f"--driver={command}"],
                    ["--fault-command", "rotate-password", f"begin={command};heal=a;probe=b"],
                ]
            )
        words += ["--password-command", f"echo {new_secret()}"]
        hidden = hider.arguments(words)
        assert [each for each in secrets if each[:6] in " ".join(hidden)] == []
        assert SecretHider().arguments(hidden) == hidden
        for word in hidden:
            if word.startswith("begin="):
                assert parse_command("fault", word).keys() == {"begin", "heal", "probe"}
        with exporting(hider.secrets):
            assert with_secrets(hidden) == words


@pytest.mark.parametrize(
    "secret", ["Zq&tail", "Zq;tail", "Zq tail", "Zq'tail", "$Zqtail", "Zq\\tail"]
)
@pytest.mark.parametrize("separator", ["=", " "])
def test_an_argument_is_hidden_whole(secret, separator):
    if separator == "=":
        command = shlex.join(["./app", f"--password={secret}", "--verbose"])
    else:
        command = shlex.join(["./app", "--password", secret, "--verbose"])
    hider = SecretHider()
    hidden = hider.command("--application", command)
    assert "tail" not in hidden
    assert hidden.endswith(" --verbose")
    assert restore(hidden, hider.secrets) == command


@pytest.mark.parametrize("seed", range(amount(20)))
def test_a_password_in_json_is_hidden_and_redacted_at_any_depth(seed):
    rng = random_for(seed)
    password = "Zk3" + "".join(rng.choices('ab"\\/ é,:}', k=8)) + "Q8v"
    text = json.dumps({"host": "db", "password": password, "port": 6379})
    if rng.random() < 0.5:
        text = json.dumps({"settings": text})
    hider = SecretHider()
    hidden = hider.setting("SETTINGS", text)
    assert ("Zk3" in hidden, "Q8v" in hidden, "6379" in hidden) == (False, False, True)
    assert restore(hidden, hider.secrets) == text
    (secret,) = hider.secrets.values()
    for forms in received_forms(secret), secrets_in_environment({"SETTINGS": text}):
        assert Redactor(*forms).redact_text(password) == "(redacted)"


@pytest.mark.parametrize(
    "text",
    [
        '{"user": "app", "password_file": "/run/pw", "auth": "basic", "password": "{password}"}',
        '{"credentials": {"user": "app"}, "auth": {"mode": "plain"}}',
        '["ls", "-a", "data"]',
    ],
)
def test_other_members_of_json_stay(text):
    assert SecretHider().setting("SETTINGS", text) == text


def test_each_line_of_a_secret_is_redacted():
    redactor = Redactor(*received_forms("BEGIN\nZq7first\nZq7second"))
    assert redactor(b"Zq7second\n") == b"(redacted)\n"


def test_a_short_word_is_redacted_only_as_a_word():
    redactor = Redactor("test")
    assert redactor(b"tests latest :test@ %3Atest") == b"tests latest :(redacted)@ %3A(redacted)"


def test_the_printed_command_names_the_variable_of_its_secret():
    spec = Spec(options={"user": "alice on >hunter22 ~*"})
    assert shlex.split(spec.command())[-1] == "user=alice on >${HARNESS_SECRET_USER} ~*"
    with pytest.raises(UsageError, match="set HARNESS_SECRET_USER"):
        spec.without_secrets().with_secrets()
    with exporting({"HARNESS_SECRET_USER": "hunter22"}):
        assert spec.without_secrets().with_secrets() == spec


def test_a_placeholder_makes_any_value_a_secret():
    spec = Spec(options={"licence": "${HARNESS_SECRET_MINE}"})
    with exporting({"HARNESS_SECRET_MINE": "0123456789"}):
        assert spec.with_secrets().options == {"licence": "0123456789"}
        assert spec.with_secrets().without_secrets() == spec


def test_inherited_variables():
    variables = {
        "HARNESS_SSH_PASSWORD": "pw",
        "GITHUB_TOKEN": "0123456789",
        "USE_AUTH": "basic",
        "PWD": "/home/someone",
        "DATABASE_URL": "postgres://app:abcdefgh@db",
    }
    assert secrets_in_environment(variables) == ["pw", "0123456789", "abcdefgh"]


def test_even_an_ordinary_word_is_redacted_in_the_error_of_a_run():
    learn(["hunter"])
    with pytest.raises(EnvironmentFailed) as raised, redacting_errors():
        raise EnvironmentFailed("refused hunter")
    assert str(raised.value) == "refused (redacted)"


def test_a_short_secret_changes_no_evidence():
    learn(["error"])
    assert redact("disk error") == "disk (redacted)"
    assert redact_evidence("disk error") == "disk error"


@pytest.mark.parametrize("padding", range(MAX_QUOTE_CHARS - 30, MAX_QUOTE_CHARS, 5))
def test_a_crash_is_found_in_the_original_log_and_redacted_before_it_is_shortened(padding):
    log = [f"panicked {'x' * padding} ZqZqZqZqZqZq"]
    learn(["panicked", "ZqZqZqZqZqZq"])
    (crash,) = find_crashes("n1", log, code=None, exited=False, patterns=["panicked"])
    assert "Zq" not in crash.quote + crash.cause


# The bodies are built here, so that no scanner takes this file for a leak.
@pytest.mark.parametrize(
    "template",
    [
        *("sk_live_@", "whsec_@", "ghp_@", "github_pat_@", "glpat-@", "AIza@", "xoxb-@", "sk-@"),
        *("hf_@", "npm_@", "pypi-@@", "SG.@.@", "hvs.@", "eyJ@.@.@", "AKIA" + "ZQ7" * 5 + "A"),
        "-----BEGIN PRIVATE KEY-----\n@\n-----END PRIVATE KEY-----",
    ],
)
def test_a_token_of_a_known_format_is_hidden_under_any_name(template):
    token, hider = template.replace("@", "Zq7" * 12), SecretHider()
    assert hider.setting("ANY", f"a {token} b") == "a ${HARNESS_SECRET_ANY} b"
    assert hider.command("run", f"./app '{token}'") == "./app '${HARNESS_SECRET_RUN}'"


@pytest.mark.parametrize(
    ("name", "value", "is_secret"),
    [
        ("MAILGUN_KEY", "Zq81xLm4Tk", True),
        ("QUEUE_KEY", "jobs:high", False),
        ("REPOSITORY", "https://Zq81xLm4Tk@db/shop", True),
        ("REPOSITORY", "https://db/shop@main", False),
        ("AUTH", "basic", False),
        ("AUTH", "Zq81xLm4Tk", True),
        ("REDISCLI_AUTH", "basic", True),
        ("masterauth", "basic", True),
    ],
)
def test_the_value_decides_where_a_name_is_ambiguous(name, value, is_secret):
    assert (SecretHider().setting(name, value) != value) is is_secret


@pytest.mark.parametrize(
    ("value", "is_shown"),
    [
        ("{url}", True),
        ("redis://{host}:{port}/12?protocol=3", True),
        ("${HARNESS_SECRET_MINE}", True),
        ("", True),
        ("on", False),
        ("anything", False),
        ("{url}?signature=anything", False),
        ('{{"a": 1}}', False),
    ],
)
def test_only_a_template_is_published(value, is_shown):
    expected = value if is_shown else "${HARNESS_SECRET_A}"
    assert SecretHider().variables({"A": value}) == {"A": expected}


@pytest.mark.parametrize("password", ["1", "0", "127", "6379", "redis", "db", "n1", "d"])
def test_a_short_password_leaves_addresses_whole(password):
    addresses = "127.0.0.1:6379 localhost:6379 redis:7000 n1:7000 redis://db:6379/"
    redactor = Redactor(password)
    assert redactor.redact_text(addresses) == addresses
    for form in ("redis://:{}@db:6379", "redis://{}@127.0.0.1", "x:{}@db", "pin:{} ", "-x {}"):
        assert redactor.redact_text(form.format(password)) == form.format("(redacted)")


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("redis://default:{password}@{host}:{port}", True),
        ("{host}:{port},abortConnect=false", True),
        ("{url}?sig=c2VjcmV0c2VjcmV0MTIzNA==", False),
        ("{url}?sig=c2VjcmV0c2VjcmV0MTIzNAb=&a=1", False),
    ],
)
def test_a_template_has_no_room_for_a_secret(value, expected):
    assert is_template(value) is expected
