#!/bin/sh
# Makes or refreshes .venv from a hash-pinned lock file:  environment.sh [runtime|dev]
#
# runtime  what `psephos` itself needs (requirements.lock)
# dev      the same, and the tools of `make check` and `make test` (requirements-dev.lock, a superset)
#
# The script does nothing if .venv already matches the lock file. The variable PYTHON selects the interpreter.
# If no Python can make an environment, a uv on the PATH does, with its own settings.
# PSEPHOS_ALLOW_BUILD=1 lets the installer compile packages that have no wheel for this platform (docs/adr/0002).
set -eu

# These variables change where Python finds its library, or what our code does. They are meant for other projects.
not_for_us='PYTHONHOME PYTHONPLATLIBDIR PYTHONINSPECT PYTHONOPTIMIZE PYTHONINTMAXSTRDIGITS'
# shellcheck disable=SC2086  # several names
unset $not_for_us
unset PYTHONPATH # pip would take the packages there as installed
unset PYTHONWARNINGS # with `error`, a deprecation inside pip would end the installation
unset UV_CONSTRAINT UV_BUILD_CONSTRAINT UV_OVERRIDE UV_EXCLUDE UV_EXCLUDE_NEWER UV_NO_BINARY # only the lock chooses

kind=${1:-runtime}
root=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)
venv=$root/.venv

fail() {
    printf 'psephos: %s\n' "$*" >&2
    exit 1
}
# Prints a word so that a shell reads it as it is, even if it has quotes.
quoted() {
    printf "'%s'" "$(printf %s "$1" | sed "s/'/'\\\\''/g")"
}

case $kind in
    runtime) lock=$root/requirements.lock ;;
    dev) lock=$root/requirements-dev.lock ;;
    *) fail "environment.sh takes 'runtime' or 'dev', not '$kind'" ;;
esac

# Prints a fingerprint of the lock file and this script. It includes the lock file's path, because a virtual
# environment stops working when it is moved.
fingerprint() {
    printf '%s %s %s\n' "$1" "$(cksum < "$1")" "$(cksum < "$0")"
}
wanted=$(fingerprint "$lock")
dev=$(fingerprint "$root/requirements-dev.lock")
stamp=$(cat "$venv/.psephos" 2>/dev/null || true)

# If .venv is a symlink into another checkout, leave it alone: a rebuild would overwrite that checkout's environment.
# In this case, .venv/bin/psephos runs the other checkout's code.
if [ -L "$venv" ] && [ "${stamp#"$root"/}" = "$stamp" ]; then
    [ -x "$venv/bin/python" ] || fail "$venv is a symlink, but not to a virtual environment"
    exit 0
fi
# ask PYTHON EXPRESSION prints the expression's bytes. They take a way of their own, since a usercustomize.py may print.
ask() {
    "$1" -c "import os, sys, sysconfig; os.write(3, $2)" 3>&1 >/dev/null 2>&1
}
free_threaded='bool(sysconfig.get_config_var("Py_GIL_DISABLED"))' # several of our packages have no wheel for it
version="b'%d.%d.%d' % sys.version_info[:3] + b' free-threaded' * $free_threaded"
# Whether PYTHON names another version of Python than .venv has.
is_another_python() {
    [ -n "${PYTHON:-}" ] && [ "$(ask "$PYTHON" "$version")" != "$(ask "$venv/bin/python" "$version")" ]
}
if [ -x "$venv/bin/python" ] && { [ "$stamp" = "$wanted" ] || [ "$stamp" = "$dev" ]; } && ! is_another_python; then
    exit 0
fi

foreign=$(find "$venv/" -type d ! -user "$(id -u)" 2>/dev/null | head -n 1)
if [ -n "$foreign" ] && [ ! -w "$foreign" ]; then
    fail "$foreign belongs to user $(ls -ld "$foreign" | awk '{print $3}'): run this as that user," \
        "or make .venv yours: sudo chown -R $(id -u):$(id -g) $(quoted "$venv/")"
fi

needs_docker() {
    [ "${PSEPHOS_ALLOW_BUILD:-}" = 1 ] || fail "$1 needs Docker: run 'docker compose up' (docs/reference/platforms.md)."
}
system=$(uname -sm)
case $system in
    MINGW* | MSYS* | CYGWIN* | Windows*) needs_docker Windows ;;
    'Darwin x86_64') needs_docker 'an Intel Mac (or a terminal under Rosetta)' ;;
    Linux*) if ldd --version 2>&1 | grep -q musl; then needs_docker 'Linux with musl, such as Alpine,'; fi ;;
esac

# For Python 3.11, LevelDB's binding has a wheel only on Linux x86-64.
oldest=12 needed='3.12 to 3.14'
if [ "$system" = 'Linux x86_64' ] || [ "${PSEPHOS_ALLOW_BUILD:-}" = 1 ]; then
    oldest=11 needed='3.11 to 3.14'
fi
supported="import sys, sysconfig; sys.exit($free_threaded or not ((3, $oldest) <= sys.version_info[:2] <= (3, 14)))"
python='' without_venv='' seen=''
for candidate in ${PYTHON:-python3.11 python3.12 python3.13 python3.14 python3 python}; do
    found=$(ask "$candidate" "$version") || continue
    if ! "$candidate" -c "$supported" 2>/dev/null; then
        seen="${seen:+$seen, }$candidate is $found"
    elif ! "$candidate" -c 'import venv, ensurepip' 2>/dev/null; then
        without_venv=${without_venv:-$candidate}
    else
        python=$candidate
        break
    fi
done
uv=''
if [ -z "$python" ] && uv=$(command -v uv); then
    python=$without_venv
    # uv finds or downloads a Python, but never in place of one that PYTHON names.
    [ -n "$python${PYTHON:-}" ] || python=">=3.$oldest,<3.15"
fi
if [ -z "$python" ] && [ -n "$without_venv" ]; then
    minor=$(ask "$without_venv" 'b"%d.%d" % sys.version_info[:2]')
    fail "$without_venv lacks the venv module: install it (Debian, Ubuntu: apt install python$minor-venv) and run this again."
fi
if [ -z "$python" ]; then
    fail "Python $needed is needed and was not found${seen:+ ($seen)}: install it, for example with uv" \
        '(docs.astral.sh/uv): uv python install 3.13 && make up PYTHON="$(uv python find 3.13)"'
fi

if ! "$venv/bin/python" -c "$supported" 2>/dev/null || ! "$venv/bin/python" -m pip --version >/dev/null 2>&1 ||
    is_another_python ||
    { [ -n "$stamp" ] && [ "${stamp#"$root"/}" = "$stamp" ]; }; then
    if [ -n "$uv" ]; then
        printf 'psephos: making .venv with %s\n' "$uv"
        UV_VENV_CLEAR=1 "$uv" venv --no-project --python "$python" "$venv" &&
            # A newer uv may choose a free-threaded Python. Only then say "+gil", which an older one does not know.
            { "$venv/bin/python" -c "$supported" || "$uv" venv --clear --no-project --python "$python+gil" "$venv"; }
    else
        printf 'psephos: making .venv with %s (%s)\n' "$python" "$(ask "$python" "$version")"
        "$python" -m venv --clear --without-pip "$venv" # install_lock.py adds pip, in less time
    fi || fail "${uv:-$python} could not make $venv: see the message above."
fi
printf '%s/ is not done\n' "$root" > "$venv/.psephos"

only_binary='--only-binary=:all:'
# safe-pysha3 has no wheel for macOS. It needs only the C compiler, which Apple installs together with `make`.
[ "${system%% *}" = Darwin ] && only_binary="$only_binary --no-binary=safe-pysha3"
[ "${PSEPHOS_ALLOW_BUILD:-}" = 1 ] && only_binary=''
log=$venv/install.log
printf 'psephos: installing the packages of %s\n' "${lock##*/}" >&2
# shellcheck disable=SC2086  # $only_binary is unquoted, so that an empty value adds no argument
{
    if [ -n "$uv" ]; then
        "$uv" pip install --python "$venv/bin/python" --require-hashes $only_binary \
            -r "$root/requirements-installer.lock" -r "$lock"
    else
        "$venv/bin/python" "$root/scripts/install_lock.py" "$lock" $only_binary
    fi 2>&1 && : > "$venv/.installed"
} | tee "$log" | grep '^psephos: ' >&2 || true
if ! rm "$venv/.installed" 2>/dev/null; then
    grep -m 3 '^ERROR' "$log" >&2 || tail -n 3 "$log" >&2
    fail "installing the locked packages failed (full log: $log)." \
        "Is the package index reachable? Platforms without wheels: docs/reference/platforms.md"
fi

# Install the project itself: add its folder to sys.path, and write a console script. This needs no build tool.
site=$(ask "$venv/bin/python" 'os.fsencode(sysconfig.get_path("purelib"))')
printf '%s\n' "$root" "$root/client" > "$site/psephos.pth"
rm -rf "$site/psephos_checkout-0.dist-info"  # before release 2.0, it named a pytest plugin that is gone
cat > "$venv/bin/psephos" << END
#!/bin/sh
unset $not_for_us
# Neither PYTHONPATH nor, with -P, the working directory may shadow our modules.
[ -z "\${PYTHONPATH:-}" ] || export PYTHONPATH=$(quoted "$root/scripts/ours_first"):"\$PYTHONPATH"
exec $(quoted "$venv/bin/python") -P -m psephos "\$@"
END
chmod +x "$venv/bin/psephos"
# Check that the commands can be imported. This also compiles them, once: else each process of the first network would do
# so, and one that may not write here at every start.
PYTHONDONTWRITEBYTECODE='' "$venv/bin/python" -P -c 'import portal.mount, psephos.cli; psephos.cli.build_parser()' ||
    fail "the packages are installed, but Psephos cannot be imported: see the error above." \
        "The next 'make' tries again. After 'make clean', it installs everything anew."
printf '%s\n' "$wanted" > "$venv/.psephos"
printf 'psephos: .venv is ready\n'
