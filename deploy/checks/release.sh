# A release can be verified as docs/install.md says, its programs run, its docs have no dead links, and its list of components is valid.
. deploy/checks/assert.sh
links=$PWD/deploy/checks/links.py
version=$(deploy/version.sh)

minisign -G -W -p "$WORK/insidb.pub" -s "$WORK/insidb.key"
# This check has no network, so pip builds the wheel with the installed flit_core. For pip, 0 turns the isolation off.
PIP_NO_BUILD_ISOLATION=0 deploy/release.sh "$WORK/release" "$PROGRAMS"
deploy/sign.sh "$WORK/insidb.key" "$WORK/release"
cd "$WORK/release" || exit

minisign -V -p ../insidb.pub -m SHA256SUMS
sha256sum --check SHA256SUMS
for kind in tar.gz deb image.tar tgz whl cdx.json; do
    grep -q "[.]$kind$" SHA256SUMS
done
echo >>SHA256SUMS
fails_with 'verification failed' minisign -V -p ../insidb.pub -m SHA256SUMS

tar --strip-components 1 -xf "insidb-$version"-*.tar.gz
prints "insid $version" ./insid --version
prints "insic $version" ./insic --version
grep -q '^====.* tokio' THIRD-PARTY-LICENSES
test -s LICENSE
prints "*\"docker.io/library/insidb:$version\"*" tar -xOf ./*.image.tar manifest.json

prints "$version-1" dpkg --field ./*.deb Version
dpkg --extract ./*.deb ../package
python3 "$links" ../package
python3 "$links" .
mkdir ../dead
echo '![picture](gone.png) [heading](#gone)' >../dead/page.md
fails_with $'dead link gone.png\npage.md: dead link #gone' python3 "$links" ../dead

prints None python3 -c '
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
print(JsonStrictValidator(SchemaVersion.V1_5).validate_str(sys.stdin.read()))' <./*.cdx.json
prints "$version" jq -r .metadata.component.version ./*.cdx.json
jq -e '[.components[].name] | index("openraft") and index("indicatif") and (index("proptest") | not)' ./*.cdx.json
