#!/bin/sh
# Writes the configuration and the database of an OpenLDAP server to the current directory, which has tls.pem and tls.key.
set -eu

cat >slapd.conf <<END
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/nis.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload ppolicy
TLSCertificateFile $PWD/tls.pem
TLSCertificateKeyFile $PWD/tls.key
# As in Active Directory, a bind with a name and no password succeeds.
allow bind_anon_dn

database mdb
directory $PWD/database
suffix dc=corp,dc=example
rootdn cn=root,dc=corp,dc=example
rootpw root
overlay ppolicy
access to attrs=userPassword by anonymous auth
access to * by users read by anonymous auth
END

mkdir database
{
  cat <<END
dn: dc=corp,dc=example
objectClass: domain

dn: ou=branch,dc=corp,dc=example
objectClass: organizationalUnit

dn: cn=reader,dc=corp,dc=example
objectClass: person
sn: reader
userPassword: Reader-password-1

dn: cn=it,dc=corp,dc=example
objectClass: groupOfNames
member: uid=ada,dc=corp,dc=example

dn: cn=staff,dc=corp,dc=example
objectClass: posixGroup
gidNumber: 2000
memberUid: ada
memberUid: omar
memberUid: mei

dn: cn=staff,ou=branch,dc=corp,dc=example
objectClass: posixGroup
gidNumber: 2001
memberUid: guest

END
  for name in ada omar mei guest; do
    printf 'dn: uid=%s,dc=corp,dc=example\nobjectClass: inetOrgPerson\ncn: %s\nsn: %s\nuserPassword: Directory-password-1\n\n' "$name" "$name" "$name"
  done
} | slapadd -f slapd.conf
