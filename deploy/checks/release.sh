# A release can be verified as docs/install.md says, its programs run, and its list of components is valid.
. deploy/checks/assert.sh

minisign -G -W -p "$WORK/insidb.pub" -s "$WORK/insidb.key"
# This check has no network, so pip builds the wheel with the installed flit_core. For pip, 0 turns the isolation off.
PIP_NO_BUILD_ISOLATION=0 deploy/release.sh "$WORK/insidb.key" "$WORK/release" "$PROGRAMS"
cd "$WORK/release" || exit

minisign -V -p ../insidb.pub -m SHA256SUMS
for kind in tar.gz deb tgz whl cdx.json; do
    prints "*.$kind: OK*" sha256sum --check SHA256SUMS
done
echo >>SHA256SUMS
fails_with 'verification failed' minisign -V -p ../insidb.pub -m SHA256SUMS

tar --strip-components 1 -xf ./*.tar.gz
prints 'insid *' ./insid --version
prints 'insic *' ./insic --version
grep -q '^====.* tokio' THIRD-PARTY-LICENSES

prints None python3 -c '
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
print(JsonStrictValidator(SchemaVersion.V1_5).validate_str(sys.stdin.read()))' <./*.cdx.json
jq -e '[.components[].name] | index("openraft") and index("indicatif") and (index("proptest") | not)' ./*.cdx.json
